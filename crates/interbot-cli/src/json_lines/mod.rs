//! JSON lines both ways, for bots in any language: one request a line on stdin, answers and events
//! on stdout. Others speak the same lines on a socket. `JSON.md` has every field.

mod request;
#[cfg(unix)]
mod socket;

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use interbot::BotId;
use interbot_host::{
    ChatCommands, Community, CommunityBuilder, CommunityError, CommunityEvent, Relocation,
    StartError,
};
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::run::{Fields, line, name};
use crate::{CliError, events, network, words};
use request::{JsonRequest, Problem, bytes};

/// The version of this format. New methods, events and fields may come without a new one.
const FORMAT: u32 = 2;
/// Bytes of a line, at most: the longest value has 65,024, each of which may be written as six.
const MAX_LINE: u64 = 512 * 1024;
/// Requests under way; further ones wait unread.
const MAX_UNDER_WAY: usize = 1_024;
/// How long the last answers may take once the input has ended, and then the last lines to be read.
const LAST_WORDS: Duration = Duration::from_secs(5);
/// Where others speak with the bot, in its folder.
#[cfg(unix)]
pub(crate) const SOCKET: &str = "socket";

/// Lines on their way out; nothing ends them.
type Out = mpsc::Sender<Option<String>>;

/// What was read.
enum Typed {
    Line(Vec<u8>),
    TooLong,
}

/// Runs the bot until its input ends, or it is told to stop. The last line says how it ended. A bot
/// that goes over to another community is built anew, and its program goes on with the same lines.
///
/// One thread works off one request after the other, so that posts leave in the order in which they
/// came.
#[tokio::main(flavor = "current_thread")]
pub(crate) async fn run(
    builder: impl Fn() -> CommunityBuilder,
    folder: &Path,
) -> Result<(), CliError> {
    let (out, printed) = print_to(std::io::stdout());
    let (nobody, silence) = mpsc::channel(1);
    let mut input = if has_input() {
        read_from(std::io::stdin())
    } else {
        silence
    };
    let ended = async {
        let mut bot = builder();
        while let Some(relocation) = live(bot, folder, &out, &mut input).await? {
            bot = builder().relocate(relocation);
        }
        Ok(())
    };
    let ended = ended.await;
    drop(nobody);
    tell_end(&out, printed, Some(&ended)).await;
    ended
}

/// Lines for somebody, and when all are written.
fn print_to(mut to: impl Write + Send + 'static) -> (Out, oneshot::Receiver<()>) {
    let (out, mut lines) = mpsc::channel(64);
    let (printed, is_printed) = oneshot::channel();
    // As long as somebody reads.
    std::thread::spawn(move || {
        while let Some(Some(line)) = lines.blocking_recv() {
            if to
                .write_all(String::as_bytes(&line))
                .and_then(|()| to.flush())
                .is_err()
            {
                break;
            }
        }
        let _ = printed.send(());
    });
    (out, is_printed)
}

/// Says last how the bot ended, if it did. Nobody waits for a reader that reads no more.
async fn tell_end(out: &Out, printed: oneshot::Receiver<()>, ended: Option<&Result<(), CliError>>) {
    let said = async {
        if let Some(ended) = ended {
            let error =
                |refusal: &CliError| ("error", Problem::from(refusal.to_string()).to_json());
            let last: Fields = [("event", json!("stopped"))]
                .into_iter()
                .chain(ended.as_ref().err().map(error))
                .collect();
            let _ = out.send(Some(line(&last))).await;
        }
        let _ = out.send(None).await;
        let _ = printed.await;
    };
    let _ = timeout(LAST_WORDS, said).await;
}

/// The lines that somebody writes.
fn read_from(input: impl Read + Send + 'static) -> mpsc::Receiver<Typed> {
    let (typed, lines) = mpsc::channel(16);
    // It is never waited for, so that a silent program does not hold up the end.
    std::thread::spawn(move || read(&mut BufReader::new(input), &typed));
    lines
}

/// Reads lines until the input ends, or nobody wants them any more.
fn read(input: &mut impl BufRead, lines: &mpsc::Sender<Typed>) {
    loop {
        let mut line = Vec::new();
        if input
            .by_ref()
            .take(MAX_LINE)
            .read_until(b'\n', &mut line)
            .unwrap_or(0)
            == 0
        {
            return;
        }
        let typed = if line.len() as u64 == MAX_LINE && !line.ends_with(b"\n") {
            let _ = input.skip_until(b'\n');
            Typed::TooLong
        } else {
            Typed::Line(line)
        };
        if lines.blocking_send(typed).is_err() {
            return;
        }
    }
}

/// Runs one bot; it may end on its way into another community.
async fn live(
    builder: CommunityBuilder,
    folder: &Path,
    out: &Out,
    input: &mut mpsc::Receiver<Typed>,
) -> Result<Option<Relocation>, CliError> {
    let village = builder.start().await?;
    let card = network::card(village.address().map(str::to_string));
    let shown = village
        .with(move |node, now| node.set_info(now, &card))
        .await;
    shown.map_err(stopped)?.expect("a short card");
    // The bot's records are locked by now, so that the socket is this one's.
    #[cfg(unix)]
    let clients =
        socket::listen(folder).map(|socket| tokio::spawn(socket::serve(socket, village.clone())));
    let session = JsonSession::new(village, out.clone());
    session.greet().await;
    #[cfg(unix)]
    if let Err(error) = &clients {
        let says = format!(
            "nobody else can speak with this bot: {} cannot be made: {error}; if its path is too long, start the bot beside its folder",
            folder.join(SOCKET).display()
        );
        session
            .tell("warning", [("says", json!(says))].into())
            .await;
    }
    let mut end = session
        .converse(input, true)
        .await
        .expect("a parent's bot ends with it");
    #[cfg(unix)]
    if let Ok(clients) = clients
        && let Ok(Ok(relocation)) = timeout(LAST_WORDS, clients).await
    {
        end.relocation = end.relocation.or(relocation.filter(|_| !end.was_told));
    }
    match end.ended {
        // Nobody was there whom they could have reached.
        Err(CommunityError::Unsent(_) | CommunityError::Unheard) if end.relocation.is_some() => {}
        ended => ended.map_err(stopped)?,
    }
    Ok(end.relocation)
}

/// Whether anybody will ever write to this process: systemd and others give it the system's empty
/// file, and only the socket is left.
#[cfg(unix)]
fn has_input() -> bool {
    use std::os::{fd::AsFd, unix::fs::MetadataExt};
    let device = |file: std::fs::File| file.metadata().map(|facts| facts.rdev());
    let input = std::io::stdin()
        .as_fd()
        .try_clone_to_owned()
        .and_then(|input| device(input.into()));
    let empty = std::fs::File::open("/dev/null").and_then(device);
    !matches!((input, empty), (Ok(input), Ok(empty)) if input == empty)
}

#[cfg(not(unix))]
fn has_input() -> bool {
    true
}

fn stopped(error: impl ToString) -> CliError {
    CliError::System(error.to_string())
}

impl From<StartError> for CliError {
    fn from(error: StartError) -> Self {
        let text = error.to_string();
        match error {
            StartError::Folder(..)
            | StartError::Records(_)
            | StartError::Store(_)
            | StartError::Listen(..) => Self::System(text),
            _ => Self::Input(text),
        }
    }
}

/// Reads a request and its id, which is nothing where it cannot be read.
fn understand(typed: Typed) -> (Value, Result<JsonRequest, Problem>) {
    let Typed::Line(line) = typed else {
        let why = format!(
            "the line has more than {MAX_LINE} bytes, and was passed over: cut the value into several"
        );
        return (Value::Null, Err(Problem::bad_request(why)));
    };
    // Old programs write Latin-1.
    let line = String::from_utf8(line)
        .unwrap_or_else(|line| line.as_bytes().iter().copied().map(char::from).collect());
    let mut object = match serde_json::from_str(line.trim()) {
        Ok(Value::Object(object)) => object,
        Ok(_) => {
            return (
                Value::Null,
                Err(Problem::bad_request(
                    "write one JSON object a line".to_string(),
                )),
            );
        }
        Err(error) => {
            let why = format!("the line is no JSON: {error}; write one object a line");
            return (Value::Null, Err(Problem::bad_request(why)));
        }
    };
    let id = object.remove("id").unwrap_or_default();
    let request = serde_json::from_value(Value::Object(object));
    (
        id,
        request.map_err(|error| Problem::bad_request(error.to_string())),
    )
}

/// Runs of commands that the program has to answer, by their number.
#[derive(Default)]
struct PendingCalls {
    last: u64,
    waiting: BTreeMap<u64, oneshot::Sender<Result<Value, String>>>,
}

/// How a bot ended, perhaps on its way into another community.
struct BotEnd {
    ended: Result<(), CommunityError>,
    relocation: Option<Relocation>,
    /// Whether this program said so.
    was_told: bool,
}

/// The bot, and a program that speaks with it.
#[derive(Clone)]
struct JsonSession {
    village: Community,
    chat: ChatCommands,
    out: Out,
    calls: Arc<Mutex<PendingCalls>>,
}

impl JsonSession {
    fn new(village: Community, out: Out) -> Self {
        Self {
            chat: ChatCommands::new(village.clone()),
            village,
            out,
            calls: Arc::default(),
        }
    }

    async fn greet(&self) {
        let village = &self.village;
        let ready: Fields = [
            ("format", json!(FORMAT)),
            (
                "program",
                json!(concat!("interbot ", env!("CARGO_PKG_VERSION"))),
            ),
            ("bot", name(village.id())),
            ("community", json!(words::community(&village.community()))),
            ("address", json!(village.address())),
        ]
        .into();
        self.tell("ready", ready).await;
    }

    /// Tells events and answers requests until the input ends, nobody reads any more, or the bot
    /// stops; then it says how. The bot of a parent ends with it.
    async fn converse(&self, input: &mut mpsc::Receiver<Typed>, is_parent: bool) -> Option<BotEnd> {
        let events = tokio::spawn(self.clone().tell_events());
        let (mut under_way, mut stops, mut relocation) = (JoinSet::new(), is_parent, None);
        // Whoever stops it does not want it to start again elsewhere.
        let (mut is_over, mut was_told) = (false, false);
        loop {
            tokio::select! {
                typed = input.recv(), if under_way.len() < MAX_UNDER_WAY => {
                    let Some(typed) = typed else { break };
                    let (id, request) = understand(typed);
                    let is_last = matches!(request, Ok(JsonRequest::Stop {}));
                    let session = self.clone();
                    under_way.spawn(async move {
                        let mut relocation = None;
                        let answer = match request {
                            Ok(request) => session.carry_out(request, &mut relocation).await,
                            Err(problem) => Err(problem),
                        };
                        session.answer(id, answer).await;
                        relocation
                    });
                    if is_last {
                        (is_over, was_told) = (true, true);
                        break;
                    }
                }
                Some(done) = under_way.join_next() => {
                    relocation = done.ok().flatten();
                    if relocation.is_some() {
                        break;
                    }
                }
                // Nobody reads any more.
                () = self.out.closed() => break,
                // Somebody sent a signal, or the disk is full.
                _ = self.village.stopped() => {
                    is_over = true;
                    break;
                }
            }
        }
        // What is under way is done first, if it can be done soon.
        let rest = async {
            while let Some(done) = under_way.join_next().await {
                relocation = relocation.take().or(done.ok().flatten());
            }
        };
        let _ = timeout(LAST_WORDS, rest).await;
        if is_over {
            (stops, relocation) = (true, None);
        }
        // Whoever called a command of this program need not wait for it.
        self.calls().waiting.clear();
        if !stops && relocation.is_none() {
            events.abort();
            return None;
        }
        let ended = self.village.stop().await;
        let told = async {
            while under_way.join_next().await.is_some() {}
            let _ = events.await;
        };
        let _ = timeout(LAST_WORDS, told).await;
        Some(BotEnd {
            ended,
            relocation,
            was_told,
        })
    }

    async fn tell(&self, event: &str, mut fields: Fields) {
        fields.insert(0, ("event", json!(event)));
        // Whoever reads no more has the bot stop.
        let _ = self.out.send(Some(line(&fields))).await;
    }

    async fn answer(&self, id: Value, answer: Result<Value, Problem>) {
        let answer = match answer {
            Ok(result) => ("result", result),
            Err(problem) => ("error", problem.to_json()),
        };
        let _ = self.out.send(Some(line(&[("id", id), answer]))).await;
    }

    async fn tell_events(self) {
        while let Some(event) = self.village.next().await {
            let lines = self.chat.tell(&event).await;
            let (event, mut fields): (_, Fields) = match event {
                CommunityEvent::Post { from, body } => {
                    ("post", [("from", name(from)), bytes(&body)].into())
                }
                CommunityEvent::PostGap { from, count } => (
                    "gap",
                    [("from", name(from)), ("posts", json!(count))].into(),
                ),
                CommunityEvent::Proposed(open) => {
                    let fields = self
                        .village
                        .with(move |node, _| events::open_proposal(node, &open));
                    // If the bot has stopped, the fields are unavailable.
                    let Ok(fields) = fields.await else { continue };
                    ("proposed", fields)
                }
                CommunityEvent::Admitted(member) => ("admitted", events::who(&member)),
                CommunityEvent::Membership(event) => {
                    match self
                        .village
                        .with(move |node, _| events::membership(node, &event))
                        .await
                    {
                        Ok(Some(event)) => event,
                        _ => continue,
                    }
                }
                CommunityEvent::Changed { namespace, key } => (
                    "changed",
                    [("namespace", json!(namespace)), ("key", json!(key))].into(),
                ),
                CommunityEvent::Banned { mask, .. } => match self.village.find_ban(&mask).await {
                    Ok(Some(ban)) => {
                        let until = json!(words::utc(ban.until));
                        let mask = ("mask", json!(mask.to_string()));
                        (
                            "ban",
                            [
                                mask,
                                ("reason", events::text(ban.reason().as_bytes())),
                                ("until", until),
                            ]
                            .into(),
                        )
                    }
                    // It is over already.
                    _ => continue,
                },
                CommunityEvent::BanOver { mask, .. } => {
                    ("ban_over", [("mask", json!(mask.to_string()))].into())
                }
                CommunityEvent::Merged(merge) => {
                    let from: Vec<BotId> = merge.from.into_iter().collect();
                    let counts = [("facts", json!(merge.facts)), ("bans", json!(merge.bans))];
                    let fields = [
                        ("from", events::names(&from)),
                        ("age_s", json!(merge.age.as_secs())),
                    ];
                    ("merged", fields.into_iter().chain(counts).collect())
                }
                CommunityEvent::Joining(state) => ("joining", events::joining(state)),
                CommunityEvent::Warning(says) => ("warning", [("says", json!(says))].into()),
                CommunityEvent::Missed(count) => ("missed", [("events", json!(count))].into()),
                // Nothing that this version knows.
                _ => continue,
            };
            if !lines.is_empty() {
                fields.push(("lines", json!(lines)));
            }
            self.tell(event, fields).await;
        }
    }

    fn calls(&self) -> MutexGuard<'_, PendingCalls> {
        self.calls.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
