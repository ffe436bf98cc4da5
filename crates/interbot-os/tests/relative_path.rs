//! This test changes the working directory, and so needs a process of its own.

#![cfg(target_os = "linux")]

use std::path::Path;
use std::{env, fs};

use interbot_os::files::{self, Access};

#[test]
fn file_is_replaced_although_its_absolute_path_is_unusable() {
    // Unlike a directory that may not be entered, a path that is too long also stops root.
    let dir = tempfile::tempdir().unwrap();
    env::set_current_dir(&dir).unwrap();
    let name = "a".repeat(250);
    for _ in 0..20 {
        fs::create_dir(&name).unwrap();
        env::set_current_dir(&name).unwrap();
    }

    for access in [Access::Private, Access::Usual] {
        let contents = format!("{access:?}");
        files::replace(Path::new("names"), access, contents.as_bytes()).unwrap();
        assert_eq!(fs::read_to_string("names").unwrap(), contents);
    }
}
