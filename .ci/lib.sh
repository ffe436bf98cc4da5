# shellcheck shell=bash
# The environment and the step runner of the scripts in this directory. Source it from the root.

CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}")
export CARGO_TARGET_DIR CARGO_TERM_QUIET=true
export CARGO_TERM_COLOR=never RUST_BACKTRACE=1 LC_ALL=C.UTF-8 PYTHONDONTWRITEBYTECODE=1

# .ci/install puts everything but Debian packages here.
tools=${INTERBOT_TOOLS:-$HOME/.cache/interbot-tools}
export PATH=$tools/python/bin:$tools/cargo/bin:$PATH:$tools/linters/bin:/usr/sbin
export NODE_PATH=$tools/duniter/node_modules

fail() { echo "error: $*" >&2; exit 1; }

# Ends the current step, which is then reported as skipped.
skip() { echo "skipped: $*"; exit 77; }

has_target() { [ -d "$(rustc --print sysroot)/lib/rustlib/$1/lib" ]; }

# Prints the numbers of passed, failed and skipped tests in the log of a step. Rust's ignored tests
# are not counted, because other steps run them.
count_tests() {
    awk '
        function before(word) { return match($0, "[0-9]+ " word) ? substr($0, RSTART) + 0 : 0 }
        function after(word) { return match($0, word "[0-9]+") ? substr($0, RSTART + length(word)) + 0 : 0 }
        # Rust and pytest
        /^test result: |^(=+ )?[0-9]+ (passed|failed|skipped|errors?)(,| in )/ {
            passed += before("passed"); failed += before("failed") + before("error"); skipped += before("skipped")
        }
        # unittest
        /^Ran [0-9]+ tests? in / { passed += $2 }
        /^(OK|FAILED) \([a-z]+=/ {
            bad = after("failures=") + after("errors="); failed += bad; skipped += after("skipped=")
            passed -= bad + after("skipped=")
        }
        # Node.js
        /^(#|ℹ) (pass|fail|skipped) [0-9]+$/ { passed += after("pass "); failed += after("fail "); skipped += after("skipped ") }
        END { print passed + 0, failed + 0, skipped + 0 }' "$1"
}

# run_steps ALL [NAME]...: runs the named steps, or else the space-separated ALL. A step installs its
# tools with .ci/install, and then calls the function step_NAME.
#
# The last line of output counts the tests. A step that has none, or that fails or is skipped outside
# of a test, counts as one.
run_steps() {
    local all=$1 name log start status reason result summary='' passed failed skipped totals=(0 0 0)
    shift
    # shellcheck disable=SC2086 # word splitting is intended
    [ $# -gt 0 ] || set -- $all
    for name; do
        [[ " $all " == *" $name "* ]] || fail "there is no step $name; the steps are: $all"
    done
    mkdir -p "$CARGO_TARGET_DIR/ci"
    for name; do
        log=$CARGO_TARGET_DIR/ci/$name.log start=$SECONDS
        echo "=== $name (follow it in $log)"
        # In a condition, the step would ignore `set -e`. With a pipe instead of the log, a process
        # that a failed test leaves behind would block the run.
        set +e
        (set -e; bash .ci/install "$name"; "step_$name") </dev/null >"$log" 2>&1
        status=$?
        set -e
        cat "$log"
        read -r passed failed skipped < <(count_tests "$log")
        # The status alone does not mean a skip: libFuzzer reports a crash with 77.
        reason=''
        ((status != 77)) || reason=$(sed -n '$s/^skipped: //p' "$log")
        # Cargo succeeds if a filter selects no test.
        if ((!passed)) && grep -q '^test result: ' "$log"; then
            status=1
        fi
        if ((failed)) || [[ $status != 0 && -z $reason ]]; then
            result=FAILED failed=$((failed ? failed : 1))
        elif [ -n "$reason" ]; then
            result="SKIPPED: $reason" skipped=$((skipped + 1))
        elif ((skipped)); then
            result="SKIPPED $skipped of $((passed + skipped)) tests"
        else
            result=ok passed=$((passed ? passed : 1))
        fi
        totals=($((totals[0] + passed)) $((totals[1] + failed)) $((totals[2] + skipped)))
        summary+=$(printf '%-14s %5d s  %s' "$name" $((SECONDS - start)) "$result")$'\n'
    done
    printf '=== summary, after %d s\n%s' "$SECONDS" "$summary"
    echo "${totals[0]} passed, ${totals[1]} failed, ${totals[2]} skipped"
    ((totals[1] == 0))
}
