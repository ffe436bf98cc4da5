//! The wires between the bots, which can be cut: each bot is reached through a port of the test.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::thread;

#[derive(Default)]
struct State {
    /// The bots by their process groups.
    groups: BTreeMap<u32, String>,
    /// Those on one side of the cut.
    apart: BTreeSet<String>,
    open: Vec<(String, String, TcpStream)>,
}

impl State {
    fn is_cut(&self, one: &str, other: &str) -> bool {
        self.apart.contains(one) != self.apart.contains(other)
    }
}

#[derive(Clone, Default)]
pub(crate) struct Wires(Arc<Mutex<State>>);

impl Wires {
    /// Tells which process group is which bot.
    pub(crate) fn plug(&self, group: u32, bot: &str) {
        self.0.lock().unwrap().groups.insert(group, bot.to_owned());
    }

    /// Takes links for a bot that listens at another port, and returns the port.
    pub(crate) fn lead_to(&self, bot: &str, behind: u16) -> u16 {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let (wires, bot) = (self.clone(), bot.to_owned());
        thread::spawn(move || {
            for near in listener.incoming().map_while(Result::ok) {
                let Some(from) = wires.dialler(&near) else {
                    continue;
                };
                let mut state = wires.0.lock().unwrap();
                if state.is_cut(&from, &bot) {
                    continue;
                }
                if let Ok(far) = TcpStream::connect(("127.0.0.1", behind)) {
                    pass(&near, &far);
                    pass(&far, &near);
                    state.open.push((from, bot.clone(), near));
                }
            }
        });
        port
    }

    /// Cuts these off from all others, until somebody else is.
    pub(crate) fn cut_off(&self, apart: &[&str]) {
        let mut state = self.0.lock().unwrap();
        state.apart = apart.iter().map(|bot| (*bot).to_owned()).collect();
        let open = std::mem::take(&mut state.open);
        for (from, to, stream) in open {
            if state.is_cut(&from, &to) {
                let _ = stream.shutdown(Shutdown::Both);
            } else {
                state.open.push((from, to, stream));
            }
        }
    }

    /// The bot whose process has the other end.
    fn dialler(&self, stream: &TcpStream) -> Option<String> {
        let theirs = format!(":{:04X}", stream.peer_addr().ok()?.port());
        let ours = format!(":{:04X}", stream.local_addr().ok()?.port());
        let sockets = fs::read_to_string("/proc/net/tcp").ok()?;
        let found = sockets
            .lines()
            .map(|line| line.split_whitespace().collect::<Vec<_>>());
        let socket = found
            .into_iter()
            .find(|it| it.len() > 9 && it[1].ends_with(&theirs) && it[2].ends_with(&ours))?;
        let wanted = PathBuf::from(format!("socket:[{}]", socket[9]));
        let groups = self.0.lock().unwrap().groups.clone();
        processes().find_map(|process| {
            let bot = groups.get(&process.group)?;
            let mut files = fs::read_dir(process.folder.join("fd"))
                .ok()?
                .map_while(Result::ok);
            files
                .any(|file| fs::read_link(file.path()).is_ok_and(|to| to == wanted))
                .then(|| bot.clone())
        })
    }
}

pub(crate) struct Process {
    pub(crate) id: i32,
    pub(crate) name: String,
    pub(crate) group: u32,
    folder: PathBuf,
}

/// All that run on this machine.
pub(crate) fn processes() -> impl Iterator<Item = Process> {
    let folders = fs::read_dir("/proc")
        .unwrap()
        .map_while(Result::ok)
        .map(|entry| entry.path());
    folders.filter_map(|folder| {
        let stat = fs::read_to_string(folder.join("stat")).ok()?;
        // The name may have any letters. Behind it are state, parent and group.
        let (id, rest) = stat.split_once(" (")?;
        let (name, rest) = rest.rsplit_once(") ")?;
        Some(Process {
            id: id.parse().ok()?,
            name: name.into(),
            group: rest.split(' ').nth(2)?.parse().ok()?,
            folder,
        })
    })
}

fn pass(from: &TcpStream, to: &TcpStream) {
    let (Ok(mut from), Ok(mut to)) = (from.try_clone(), to.try_clone()) else {
        return;
    };
    thread::spawn(move || {
        let _ = io::copy(&mut from, &mut to);
        let _ = to.shutdown(Shutdown::Both);
        let _ = from.shutdown(Shutdown::Both);
    });
}
