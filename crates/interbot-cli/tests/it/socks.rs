//! A SOCKS5 server (RFC 1928) that stands in for Tor: it alone knows where its names lead.

use std::collections::HashMap;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

/// The only password that the server accepts (RFC 1929).
pub(crate) const PASSWORD: &str = "sesame";

type Routes = Arc<Mutex<HashMap<String, String>>>;

pub(crate) struct SocksServer {
    pub(crate) address: SocketAddr,
    routes: Routes,
}

impl SocksServer {
    pub(crate) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, routes) = (listener.local_addr().unwrap(), Routes::default());
        let shared = routes.clone();
        thread::spawn(move || {
            for client in listener.incoming() {
                let routes = shared.clone();
                thread::spawn(move || serve(client?, &routes));
            }
        });
        Self { address, routes }
    }

    /// Returns the server's URL, with the right password.
    pub(crate) fn url(&self) -> String {
        format!("socks5://ann:{PASSWORD}@{}", self.address)
    }

    /// Forwards later connections to any port of `name` to `target`, which is `IP:PORT`.
    pub(crate) fn route(&self, name: &str, target: &str) {
        self.routes
            .lock()
            .unwrap()
            .insert(name.into(), target.into());
    }
}

fn read(stream: &mut TcpStream, len: u8) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; len.into()];
    stream.read_exact(&mut bytes).map(|()| bytes)
}

/// Skips `offset` bytes, and reads a field that starts with its length.
fn read_field(stream: &mut TcpStream, offset: u8) -> io::Result<String> {
    let len = read(stream, offset + 1)?[usize::from(offset)];
    Ok(String::from_utf8_lossy(&read(stream, len)?).into())
}

fn serve(mut client: TcpStream, routes: &Routes) -> io::Result<()> {
    let _methods = read_field(&mut client, 1)?;
    client.write_all(&[5, 2])?;
    let _user = read_field(&mut client, 1)?;
    if read_field(&mut client, 0)? != PASSWORD {
        return client.write_all(&[1, 1]);
    }
    client.write_all(&[1, 0])?;
    assert_eq!(read(&mut client, 4)?, [5, 1, 0, 3], "CONNECT to a name");
    let (name, _port) = (read_field(&mut client, 0)?, read(&mut client, 2)?);
    let target = routes.lock().unwrap().get(&name).cloned();
    let reply = |status| [5, status, 0, 1, 0, 0, 0, 0, 0, 0];
    let server = match target.map(TcpStream::connect) {
        Some(Ok(server)) => server,
        // Tor's code for an onion service that is offline.
        Some(Err(_)) => return client.write_all(&reply(0xf0)),
        None => return client.write_all(&reply(4)),
    };
    client.write_all(&reply(0))?;
    let forward = |mut from: &TcpStream, mut to: &TcpStream| {
        let _ = io::copy(&mut from, &mut to);
        to.shutdown(Shutdown::Both)
    };
    thread::scope(|scope| {
        scope.spawn(|| forward(&client, &server));
        forward(&server, &client)
    })
}
