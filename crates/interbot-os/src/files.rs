//! Files that survive a crash or a power failure.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::Path;

use tempfile::TempPath;

/// Who may read a file, which also decides what a killed writer leaves behind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// On Unix, only its owner. Copies of a secret must not pile up, so the temporary file is
    /// always `PATH.unfinished`, which the next write removes. One process may write at a time.
    Private,
    /// Whoever may read the file that it replaces, or else the user's new files. The temporary
    /// file has a hidden, random name.
    Usual,
}

/// Creates a file that only its owner can read. Fails if the file exists.
pub fn create_private(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create_new(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.open(path)
}

/// Creates a file atomically and durably, with the contents that `write` produces. Fails if `path`
/// exists, even as a dangling link.
pub fn write_new(
    path: &Path,
    access: Access,
    write: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<()> {
    // On most file systems of Linux, a secret needs no name until it is complete.
    #[cfg(target_os = "linux")]
    if access == Access::Private
        && let Some((mut file, handle)) = create_unnamed(parent(path))
    {
        use rustix::fs::{AtFlags, CWD, linkat};
        write(&mut file)?;
        sync(&file)?;
        linkat(CWD, handle, CWD, path, AtFlags::SYMLINK_FOLLOW)?;
        return sync_parent(path);
    }

    // The temporary path is absolute, and both must be on one mount.
    let path = std::path::absolute(path)?;
    write_and_install(&path, access, write, |unfinished| {
        if let Err(failure) = TempPath::try_from_path(unfinished)?.persist_noclobber(&path) {
            // Some file systems have neither an exclusive rename nor hard links, such as exFAT
            // through FUSE. There, an empty file reserves the name.
            File::create_new(&path)?;
            fs::rename(&failure.path, &path).inspect_err(|_| drop(fs::remove_file(&path)))?;
        }
        Ok(())
    })
}

/// Reads a file, or creates it as a private one with the contents `new`, and returns those.
pub fn read_or_create_secret(path: &Path, new: &[u8]) -> io::Result<Vec<u8>> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            write_new(path, Access::Private, |file| file.write_all(new))?;
            Ok(new.into())
        }
        result => result,
    }
}

/// Creates or replaces a file durably. A crash or an error leaves the old contents or the new.
///
/// A symbolic link at `path` is replaced, not followed. A mount point cannot be replaced.
pub fn replace(path: &Path, access: Access, contents: &[u8]) -> io::Result<()> {
    let write = |file: &mut File| {
        if let (Access::Usual, Ok(old)) = (access, path.metadata()) {
            // Not every file system has permissions.
            let _ = file.set_permissions(old.permissions());
        }
        file.write_all(contents)
    };
    // `tempfile` uses absolute paths, which fail below a directory that the user may not enter.
    write_and_install(path, access, write, |unfinished| {
        fs::rename(unfinished, path)
    })
}

/// Writes a temporary file durably, and lets `install` rename it to `path`. An error removes it.
fn write_and_install(
    path: &Path,
    access: Access,
    write: impl FnOnce(&mut File) -> io::Result<()>,
    install: impl FnOnce(&Path) -> io::Result<()>,
) -> io::Result<()> {
    let mut unfinished = path.to_owned();
    if access == Access::Usual {
        let random = getrandom::u64().map_err(io::Error::other)?;
        unfinished.set_file_name(format!(".{random:x}"));
    }
    unfinished.as_mut_os_string().push(".unfinished");

    // A killed writer may have left the file.
    remove_if_exists(&unfinished)?;
    let mut file = match access {
        Access::Private => create_private(&unfinished)?,
        Access::Usual => File::create_new(&unfinished)?,
    };
    let written = write(&mut file).and_then(|()| sync(&file));
    drop(file);

    let installed = written.and_then(|()| install(&unfinished));
    installed.inspect_err(|_| drop(fs::remove_file(&unfinished)))?;
    sync_parent(path)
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

/// Makes the contents and the metadata of a file durable.
///
/// On macOS, [`File::sync_all`] uses `F_FULLFSYNC`, which an SMB share refuses. `fsync` works there.
pub fn sync(file: &File) -> io::Result<()> {
    match file.sync_all() {
        #[cfg(unix)]
        Err(error)
            if rustix::io::Errno::from_io_error(&error) == Some(rustix::io::Errno::NOTSUP) =>
        {
            Ok(rustix::fs::fsync(file)?)
        }
        result => result,
    }
}

/// Makes the creation, renaming or removal of `path` durable, if its directory can be flushed.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    use io::ErrorKind::{InvalidInput, PermissionDenied, Unsupported};

    // Other systems cannot open a directory.
    if !cfg!(unix) {
        return Ok(());
    }
    match File::open(parent(path)).and_then(|dir| sync(&dir)) {
        // The user may not list the directory, or its file system has no such operation.
        Err(error) if matches!(error.kind(), PermissionDenied | InvalidInput | Unsupported) => {
            Ok(())
        }
        result => result,
    }
}

fn parent(path: &Path) -> &Path {
    path.parent()
        .filter(|parent| !parent.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ACCESSES: [Access; 2] = [Access::Private, Access::Usual];

    fn count_files(dir: &Path) -> usize {
        fs::read_dir(dir).unwrap().count()
    }

    #[test]
    fn new_file_is_complete_or_missing_and_overwrites_nothing() {
        for access in ACCESSES {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("file");
            let failed = write_new(&path, access, |file| {
                file.write_all(b"half")?;
                assert!(!path.exists());
                Err(io::ErrorKind::StorageFull.into())
            });
            assert_eq!(failed.unwrap_err().kind(), io::ErrorKind::StorageFull);
            assert_eq!(count_files(dir.path()), 0);

            write_new(&path, access, |file| file.write_all(b"first")).unwrap();
            let second = write_new(&path, access, |file| file.write_all(b"second"));
            assert_eq!(second.unwrap_err().kind(), io::ErrorKind::AlreadyExists);
            assert_eq!(fs::read(&path).unwrap(), b"first");
            assert_eq!(count_files(dir.path()), 1);
        }
    }

    #[test]
    #[cfg(unix)]
    fn usual_file_can_have_the_longest_name() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("x".repeat(255));
        write_new(&path, Access::Usual, |_| Ok(())).unwrap();
        replace(&path, Access::Usual, b"new").unwrap();
    }

    #[test]
    fn replacing_a_private_file_removes_what_a_crash_has_left() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config.toml");
        fs::write(dir.path().join("config.toml.unfinished"), "half").unwrap();

        replace(&path, Access::Private, b"new").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(count_files(dir.path()), 1);
    }

    #[test]
    #[cfg(unix)]
    fn several_writers_can_replace_a_usual_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("peers");
        let write = || (0..20).try_for_each(|_| replace(&path, Access::Usual, b"whole"));
        std::thread::scope(|scope| {
            for writer in [scope.spawn(write), scope.spawn(write)] {
                writer.join().unwrap().unwrap();
            }
        });
        assert_eq!(fs::read(&path).unwrap(), b"whole");
        assert_eq!(count_files(dir.path()), 1);
    }

    #[test]
    fn failed_replacement_leaves_no_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("directory");
        fs::create_dir(&path).unwrap();
        for access in ACCESSES {
            replace(&path, access, b"new").unwrap_err();
            assert_eq!(count_files(dir.path()), 1);
        }
    }

    #[test]
    #[cfg(unix)]
    fn permissions_follow_the_access() {
        use std::os::unix::fs::PermissionsExt;
        let mode = |file: &File| file.metadata().unwrap().permissions().mode() & 0o777;
        let dir = tempfile::tempdir().unwrap();
        let usual = mode(&File::create(dir.path().join("usual")).unwrap());

        for (access, new, replaced) in [
            (Access::Private, 0o600, 0o600),
            (Access::Usual, usual, 0o640),
        ] {
            let path = dir.path().join(format!("{access:?}.file"));
            let written = write_new(&path, access, |file| {
                assert_eq!(mode(file), new, "before the first byte");
                Ok(())
            });
            written.unwrap();

            fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
            replace(&path, access, b"new").unwrap();
            assert_eq!(mode(&File::open(&path).unwrap()), replaced);
        }
    }

    #[test]
    #[cfg(unix)]
    fn link_is_not_followed() {
        for access in ACCESSES {
            let dir = tempfile::tempdir().unwrap();
            let [link, target] = ["link", "target"].map(|name| dir.path().join(name));
            std::os::unix::fs::symlink(&target, &link).unwrap();

            write_new(&link, access, |_| Ok(())).unwrap_err();
            assert!(link.is_symlink());
            replace(&link, access, b"new").unwrap();
            assert!(!link.is_symlink() && !target.exists());
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn only_a_directory_that_cannot_be_flushed_is_skipped() {
        let unflushable = File::open("/proc").unwrap();
        unflushable.sync_all().unwrap_err();
        sync_parent(Path::new("/proc/file")).unwrap();

        let dir = tempfile::tempdir().unwrap();
        sync_parent(&dir.path().join("missing/file")).unwrap_err();
    }
}
