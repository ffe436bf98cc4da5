//! One network namespace per bot, all attached to one bridge. Requires Linux, root, `ip` and `nft`.

use std::error::Error;
use std::io::Write;
use std::net::{IpAddr, Ipv4Addr};
use std::process::{Command, Stdio};

/// A set of network namespaces, which are deleted on drop.
pub(crate) struct Namespaces {
    name: String,
    count: usize,
}

/// Runs a program with `input` on its standard input, and fails unless it exits successfully.
fn run(program: &str, arguments: &[&str], input: &str) -> Result<(), Box<dyn Error>> {
    let failed = |reason: String| format!("{program} {}: {reason}", arguments.join(" "));
    let mut child = Command::new(program)
        .args(arguments)
        .stdin(Stdio::piped())
        .spawn();
    let child = child.as_mut().map_err(|error| failed(error.to_string()))?;
    child
        .stdin
        .take()
        .expect("stdin is piped")
        .write_all(input.as_bytes())?;
    let status = child.wait()?;
    if status.success() {
        Ok(())
    } else {
        Err(failed(status.to_string()).into())
    }
}

impl Namespaces {
    /// Creates `count` Linux network namespaces and the bridge between them.
    pub(crate) fn new(count: usize) -> Result<Self, Box<dyn Error>> {
        let namespaces = Self {
            name: format!("cluster{}", std::process::id()),
            count,
        };
        let switch = namespaces.name.clone();
        run("ip", &["netns", "add", &switch], "")
            .map_err(|error| format!("--hosts requires Linux and root: {error}"))?;
        let all = || (0..count).map(|number| namespaces.namespace(number));
        run(
            "ip",
            &["-batch", "-"],
            &all()
                .map(|host| format!("netns add {host}\n"))
                .collect::<String>(),
        )?;
        let veth_pair = |(number, host)| {
            format!(
                "link add port{number} type veth peer name cable netns {host}\n\
                 link set port{number} master switch up\n"
            )
        };
        let veth_pairs: String = all().enumerate().map(veth_pair).collect();
        let batch = format!("link add switch type bridge\nlink set switch up\n{veth_pairs}");
        run("ip", &["-n", &switch, "-batch", "-"], &batch)?;
        for number in 0..count {
            let batch = format!(
                "addr add {}/16 dev cable\nlink set cable up\nlink set lo up\n",
                Self::ip(number)
            );
            run(
                "ip",
                &["-n", &namespaces.namespace(number), "-batch", "-"],
                &batch,
            )?;
        }
        Ok(namespaces)
    }

    fn namespace(&self, number: usize) -> String {
        format!("{}-{number}", self.name)
    }

    /// Returns the IP address of the network namespace with this number.
    pub(crate) fn ip(number: usize) -> IpAddr {
        IpAddr::V4(Ipv4Addr::new(
            10,
            77,
            0,
            u8::try_from(number + 1).expect("there are fewer than 255 namespaces"),
        ))
    }

    /// Returns the file path of a network namespace, to pass to [`enter`].
    pub(crate) fn namespace_path(&self, number: usize) -> String {
        format!("/run/netns/{}", self.namespace(number))
    }

    /// Silently drops all traffic to and from a namespace, as if its cable were pulled.
    pub(crate) fn isolate(&self, number: usize) -> Result<(), Box<dyn Error>> {
        let rules = "table inet cut {
            chain in { type filter hook input priority 0; policy drop; }
            chain out { type filter hook output priority 0; policy drop; }
        }";
        run(
            "ip",
            &["netns", "exec", &self.namespace(number), "nft", "-f", "-"],
            rules,
        )
    }

    /// Restores traffic to and from a network namespace after [`isolate`](Self::isolate).
    pub(crate) fn reconnect(&self, number: usize) -> Result<(), Box<dyn Error>> {
        run(
            "ip",
            &[
                "netns",
                "exec",
                &self.namespace(number),
                "nft",
                "delete",
                "table",
                "inet",
                "cut",
            ],
            "",
        )
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        let all = (0..self.count)
            .map(|number| self.namespace(number))
            .chain([self.name.clone()]);
        let batch: String = all.map(|host| format!("netns del {host}\n")).collect();
        let _ = run("ip", &["-force", "-batch", "-"], &batch);
    }
}

/// Moves the current thread into a namespace. Sockets that it opens afterwards belong to that
/// namespace.
#[cfg(target_os = "linux")]
pub(crate) fn enter(namespace_path: &str) -> std::io::Result<()> {
    use std::os::fd::AsFd;

    use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
    let namespace = std::fs::File::open(namespace_path)?;
    Ok(move_into_link_name_space(
        namespace.as_fd(),
        Some(LinkNameSpaceType::Network),
    )?)
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn enter(_: &str) -> std::io::Result<()> {
    Err(std::io::ErrorKind::Unsupported.into())
}
