//! Whether other users can open a bot's key or replace its files.

use std::path::Path;

use crate::finding::{Finding, Outcome};

/// Returns a message if other users can open the key in `dir` or replace it.
pub(crate) fn permission_problem(dir: &Path) -> Option<String> {
    let finding = check(dir);
    (finding.outcome == Outcome::Failed).then(|| finding.to_string())
}

/// Checks the modes of the key and of `dir`, and the owners of its files. Reports only the most
/// serious problem.
#[cfg(unix)]
pub(crate) fn check(dir: &Path) -> Finding {
    use std::os::unix::fs::MetadataExt;

    use crate::output::shell_path;

    /// Returns a file below `dir` that does not belong to `owner`.
    fn find_foreign(dir: &Path, owner: u32) -> std::io::Result<Option<std::path::PathBuf>> {
        for entry in dir.read_dir()? {
            let entry = entry?;
            let metadata = entry.metadata()?;
            if metadata.uid() != owner {
                return Ok(Some(entry.path()));
            } else if metadata.is_dir()
                && let Some(file) = find_foreign(&entry.path(), owner)?
            {
                return Ok(Some(file));
            }
        }
        Ok(None)
    }

    let key = crate::keys::path(dir);
    let shown = dir.display();
    let check = || {
        let metadata = dir.metadata()?;
        let owner = metadata.uid();

        // The key file may be absent, because a program with its own storage keeps it elsewhere.
        // The mask 0o077 selects any access by the group and by others, and 0o022 their write
        // access. Whoever can write to a directory can replace the files in it.
        std::io::Result::Ok(if key.exists() && key.metadata()?.mode() & 0o077 != 0 {
            Finding::failed("other users may open the key")
                .advise(format_args!("run `chmod 600 {}`", shell_path(&key)))
        } else if metadata.mode() & 0o022 != 0 {
            Finding::failed("other users may replace the bot's files")
                .advise(format_args!("run `chmod 700 {}`", shell_path(dir)))
        } else if let Some(file) = find_foreign(dir, owner)? {
            // The bot runs as the owner of the directory, and may be unable to open this file.
            Finding::warning(format_args!("{} belongs to another user", file.display()))
                .advise(format_args!("run `chown -R {owner} {}`", shell_path(dir)))
        } else {
            Finding::ok("other users can neither open the key nor write to the directory")
        })
    };
    check().unwrap_or_else(|error| Finding::failed(format_args!("cannot inspect {shown}: {error}")))
}

#[cfg(not(unix))]
pub(crate) fn check(_: &Path) -> Finding {
    Finding::ok("not checked on this system; keep the data directory private")
}
