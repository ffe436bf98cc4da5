//! The files of the companion programs of release 0.1, which every later release must open.

use std::path::Path;
use std::{fs, io};

/// Copies the frozen files of `program`, such as `ws2p`, into the directory `to`.
pub fn copy_files(program: &str, to: &Path) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/frozen/companions-0.1");
    copy_tree(&root.join(program), to).expect("the frozen files can be copied");
}

fn copy_tree(from: &Path, to: &Path) -> io::Result<()> {
    if from.is_file() {
        return fs::write(to, fs::read(from)?);
    }

    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        copy_tree(&from.join(&name), &to.join(&name))?;
    }
    Ok(())
}
