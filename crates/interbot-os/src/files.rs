//! Files that survive a crash or a power failure.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::Path;

/// Creates a file that only its owner can read. Fails if the file exists.
pub fn create_private(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create_new(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.open(path)
}

/// Creates a private file atomically and durably, with the contents that `write` produces.
///
/// If the process is killed meanwhile, nothing remains on most file systems of Linux. Elsewhere the
/// part written so far stays as `PATH.unfinished`, until this is called again.
pub fn write_new(path: &Path, write: impl FnOnce(&mut File) -> io::Result<()>) -> io::Result<()> {
    // Where possible, the file has no name until it is complete.
    #[cfg(target_os = "linux")]
    if let Some((mut file, handle)) = create_unnamed(parent(path)) {
        use rustix::fs::{AtFlags, CWD, linkat};
        write(&mut file)?;
        file.sync_all()?;
        linkat(CWD, handle, CWD, path, AtFlags::SYMLINK_FOLLOW)?;
        return sync_parent(path);
    }

    // Otherwise it is written under a temporary name, and then renamed.
    let mut unfinished = path.as_os_str().to_owned();
    unfinished.push(".unfinished");
    let unfinished = Path::new(&unfinished);
    remove_if_exists(unfinished)?;
    let mut file = create_private(unfinished)?;
    let written = write(&mut file).and_then(|()| file.sync_all());
    drop(file);
    written
        .and_then(|()| rename(unfinished, path))
        .inspect_err(|_| drop(fs::remove_file(unfinished)))
}

/// Creates a private file that has no name yet, if the file system of `dir` can. Also returns the
/// path through which it can be given one.
#[cfg(target_os = "linux")]
fn create_unnamed(dir: &Path) -> Option<(File, String)> {
    use rustix::fs::{Mode, OFlags};
    let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(dir, flags, Mode::RUSR | Mode::WUSR).ok()?);
    let handle = format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&file));
    Path::new(&handle).exists().then_some((file, handle))
}

/// Creates a directory that only its owner can enter, and its missing parents, unless it exists.
pub fn create_private_dir(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    create_private_dir(parent(path))?;
    let mut builder = fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    // Recursive mode tolerates that another process has just created the directory.
    builder.recursive(true).create(path)?;
    sync_parent(path)
}

/// Renames a file or directory durably.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_parent(to)
}

/// Removes a file, unless it is missing.
pub fn remove_if_exists(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Makes the creation, renaming or removal of `path` durable.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    // Other systems cannot open a directory.
    if cfg!(unix) {
        File::open(parent(path))?.sync_all()?;
    }
    Ok(())
}

fn parent(path: &Path) -> &Path {
    path.parent()
        .filter(|parent| !parent.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
}
