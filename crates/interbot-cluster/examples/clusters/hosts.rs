//! A network of machines in one: each bot in a network namespace of its own, with a cable to one switch. Takes Linux, root, `ip` and `nft`.

use std::error::Error;
use std::io::Write;
use std::net::{IpAddr, Ipv4Addr};
use std::process::{Command, Stdio};

/// All namespaces; they go with this.
pub(crate) struct Hosts {
    name: String,
    count: usize,
}

fn run(program: &str, arguments: &[&str], input: &str) -> Result<(), Box<dyn Error>> {
    let failed = |why: String| format!("{program} {}: {why}", arguments.join(" "));
    let mut child = Command::new(program)
        .args(arguments)
        .stdin(Stdio::piped())
        .spawn();
    let child = child.as_mut().map_err(|error| failed(error.to_string()))?;
    child
        .stdin
        .take()
        .expect("it is piped")
        .write_all(input.as_bytes())?;
    let status = child.wait()?;
    if status.success() {
        Ok(())
    } else {
        Err(failed(status.to_string()).into())
    }
}

impl Hosts {
    /// Makes so many machines.
    pub(crate) fn new(count: usize) -> Result<Self, Box<dyn Error>> {
        let hosts = Self {
            name: format!("cluster{}", std::process::id()),
            count,
        };
        let switch = hosts.name.clone();
        run("ip", &["netns", "add", &switch], "")
            .map_err(|error| format!("--hosts takes Linux and root: {error}"))?;
        let all = || (0..count).map(|number| hosts.host(number));
        run(
            "ip",
            &["-batch", "-"],
            &all()
                .map(|host| format!("netns add {host}\n"))
                .collect::<String>(),
        )?;
        let cable = |(number, host)| {
            format!(
                "link add port{number} type veth peer name cable netns {host}\nlink set port{number} master switch up\n"
            )
        };
        let cables: String = all().enumerate().map(cable).collect();
        let batch = format!("link add switch type bridge\nlink set switch up\n{cables}");
        run("ip", &["-n", &switch, "-batch", "-"], &batch)?;
        for number in 0..count {
            let batch = format!(
                "addr add {}/16 dev cable\nlink set cable up\nlink set lo up\n",
                Self::ip(number)
            );
            run("ip", &["-n", &hosts.host(number), "-batch", "-"], &batch)?;
        }
        Ok(hosts)
    }

    fn host(&self, number: usize) -> String {
        format!("{}-{number}", self.name)
    }

    /// A machine's address.
    pub(crate) fn ip(number: usize) -> IpAddr {
        IpAddr::V4(Ipv4Addr::new(
            10,
            77,
            0,
            u8::try_from(number + 1).expect("few machines"),
        ))
    }

    /// Where a thread enters a machine: all sockets that it opens from then on are there.
    pub(crate) fn door(&self, number: usize) -> String {
        format!("/run/netns/{}", self.host(number))
    }

    /// Drops all that comes to a machine and leaves it. Nobody is told, as with a cable that is pulled out.
    pub(crate) fn unplug(&self, number: usize) -> Result<(), Box<dyn Error>> {
        let rules = "table inet cut {
            chain in { type filter hook input priority 0; policy drop; }
            chain out { type filter hook output priority 0; policy drop; }
        }";
        run(
            "ip",
            &["netns", "exec", &self.host(number), "nft", "-f", "-"],
            rules,
        )
    }

    pub(crate) fn plug(&self, number: usize) -> Result<(), Box<dyn Error>> {
        run(
            "ip",
            &[
                "netns",
                "exec",
                &self.host(number),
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

impl Drop for Hosts {
    fn drop(&mut self) {
        let all = (0..self.count)
            .map(|number| self.host(number))
            .chain([self.name.clone()]);
        let batch: String = all.map(|host| format!("netns del {host}\n")).collect();
        let _ = run("ip", &["-force", "-batch", "-"], &batch);
    }
}

/// Puts this thread into a machine.
#[cfg(target_os = "linux")]
pub(crate) fn enter(door: &str) -> std::io::Result<()> {
    use std::os::fd::AsFd;

    use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
    let door = std::fs::File::open(door)?;
    Ok(move_into_link_name_space(
        door.as_fd(),
        Some(LinkNameSpaceType::Network),
    )?)
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn enter(_: &str) -> std::io::Result<()> {
    Err(std::io::ErrorKind::Unsupported.into())
}
