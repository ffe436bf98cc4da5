//! The JSON-RPC server, through its control socket and standard I/O.

mod bad_input;
mod chat;
mod connections;
mod openrpc;

use std::io::{BufRead, BufReader, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Child, Stdio};

use serde_json::{Value, json};

use crate::support::{DEADLINE, TestBot};

/// The client's side of a connection.
struct Connection {
    input: BufReader<UnixStream>,
    output: UnixStream,
    /// The bot's process, if the connection is on its standard I/O.
    child: Option<Child>,
}

impl Connection {
    fn new(output: UnixStream, child: Option<Child>) -> Self {
        output.set_read_timeout(Some(DEADLINE)).unwrap();
        Self {
            input: BufReader::new(output.try_clone().unwrap()),
            output,
            child,
        }
    }

    /// Connects to the control socket without reading anything.
    fn dial(bot: &TestBot) -> Self {
        Self::new(
            UnixStream::connect(bot.path("bot/control.sock")).unwrap(),
            None,
        )
    }

    /// Connects to the control socket, and reads the `started` notification.
    fn open(bot: &TestBot) -> Self {
        let mut connection = Self::dial(bot);
        assert_eq!(connection.read()["method"], "started");
        connection
    }

    /// Starts the program with `line` as its arguments, and connects to its standard I/O.
    fn spawn(bot: &TestBot, line: &str) -> Self {
        let (ours, theirs) = UnixStream::pair().unwrap();
        let stream = || OwnedFd::from(theirs.try_clone().unwrap());
        let mut command = bot.command(line);
        command
            .stdin(stream())
            .stdout(stream())
            .stderr(Stdio::null());
        Self::new(ours, Some(command.spawn().unwrap()))
    }

    fn write(&mut self, line: impl AsRef<[u8]>) {
        self.output
            .write_all(&[line.as_ref(), b"\n"].concat())
            .unwrap();
    }

    fn send(&mut self, id: impl Into<Value>, method: &str, params: Value) {
        self.write(request(id, method, params).to_string());
    }

    /// Returns the next message, or `null` at the end of the input.
    fn read(&mut self) -> Value {
        let mut line = String::new();
        match self.input.read_line(&mut line).unwrap() {
            0 => Value::Null,
            _ => serde_json::from_str(&line).unwrap(),
        }
    }

    /// Sends a request, and returns the next message, which must be its response.
    #[track_caller]
    fn exchange(&mut self, id: u64, method: &str, params: Value) -> Value {
        self.send(id, method, params);
        let response = self.read();
        assert_eq!(response["id"], id, "{response}");
        response
    }

    /// Like [`exchange`](Self::exchange) for a request that must succeed. Returns its result.
    #[track_caller]
    fn call(&mut self, id: u64, method: &str, params: Value) -> Value {
        let mut response = self.exchange(id, method, params);
        assert!(response.get("result").is_some(), "{response}");
        response["result"].take()
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

fn request(id: impl Into<Value>, method: &str, params: Value) -> Value {
    json!({ "jsonrpc": "2.0", "id": id.into(), "method": method, "params": params })
}

/// Returns the id, code and kind of an error response.
fn failure(response: &Value) -> Value {
    json!([
        response["id"],
        response["error"]["code"],
        response["error"]["data"]["kind"]
    ])
}
