// Works around a deadlock of Wine 8 at the exit of a process. Use it with LD_PRELOAD.
//
// glibc loads its unwinder when the first thread ends. If Wine terminates that thread meanwhile, the
// dynamic loader stays locked, so that exit() blocks until the Wine server kills the process.
#include <execinfo.h>

__attribute__((constructor)) static void load_unwinder(void) {
    void *frame;
    backtrace(&frame, 1);
}
