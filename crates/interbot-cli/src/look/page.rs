//! The community as a page for browsers: all may read it, and whoever has its token may vote.

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::channel::Channel;
use http_body_util::{BodyExt, Either, Full, Limited};
use hyper::body::Incoming;
use hyper::header::{
    AUTHORIZATION, CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HOST, HeaderName, ORIGIN,
};
use hyper::http::uri::Authority;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use interbot_host::{listen, random_seed};
use serde_json::Value;
use subtle::ConstantTimeEq;
use tokio::sync::watch;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{sleep, timeout};

use super::snapshot::Snapshot;
use super::{follow, vote};
use crate::{CliError, PageArgs, words};

/// Browsers at a time; others wait.
const MAX_BROWSERS: usize = 64;
/// Bytes of a vote, which has a proposal's id and a word.
const MAX_VOTE: usize = 1_024;
/// How long a browser may take to read or to write.
const PATIENCE: Duration = Duration::from_secs(20);
/// After so long it has to connect again, which browsers do by themselves: whoever reads nothing
/// keeps its place no longer.
const LIFE: Duration = Duration::from_secs(600);

const DOCUMENT: &str = include_str!("page.html");

type HttpResponse = Response<Either<Full<Bytes>, Channel<Bytes>>>;

struct Site {
    folder: PathBuf,
    token: String,
    snapshots: watch::Receiver<Snapshot>,
}

/// Serves the page until the process is ended.
#[tokio::main(worker_threads = 1)]
pub(crate) async fn page(args: PageArgs) -> Result<(), CliError> {
    if args.listen.ip().is_unspecified() {
        let why = "--listen: name the one address at which your browser finds this machine, such as 192.168.1.5:7780";
        return Err(CliError::Input(why.to_string()));
    }
    let snapshots = follow(&args.folder)?;
    let cannot = |error| {
        CliError::System(format!(
            "cannot listen at {}: {error}; name another with --listen",
            args.listen
        ))
    };
    let listener = listen(args.listen).map_err(cannot)?;
    let address = listener.local_addr().map_err(cannot)?;
    let token = words::hex(&random_seed()[..16]);
    println!("http://{address}/ shows the community to all who can reach it");
    println!("http://{address}/#{token} lets you vote there: keep it to yourself");
    let site = Arc::new(Site {
        folder: args.folder,
        token,
        snapshots,
    });
    let mut browsers = JoinSet::new();
    loop {
        tokio::select! {
            browser = listener.accept(), if browsers.len() < MAX_BROWSERS => {
                let Ok((stream, _)) = browser else {
                    // Out of descriptors, most likely: let some close first.
                    sleep(Duration::from_millis(50)).await;
                    continue;
                };
                let site = site.clone();
                let answer = service_fn(move |request| {
                    let site = site.clone();
                    async move { Ok::<_, Infallible>(site.answer(request).await) }
                });
                // The timer also ends connections on which nothing is asked for half a minute.
                let browser = http1::Builder::new().timer(TokioTimer::new()).serve_connection(TokioIo::new(stream), answer);
                browsers.spawn(timeout(LIFE, browser));
            }
            Some(_) = browsers.join_next() => {}
        }
    }
}

impl Site {
    async fn answer(&self, request: Request<Incoming>) -> HttpResponse {
        if !names_address(&request) {
            let why = "open this page by its address, such as http://127.0.0.1:7780/, as any site can give its own name to it\n";
            return text(StatusCode::FORBIDDEN, why);
        }
        match (request.method(), request.uri().path()) {
            (&Method::GET, "/") => document(),
            (&Method::GET, "/events") => self.events(),
            (&Method::POST, "/vote") => match timeout(PATIENCE, self.vote(request)).await {
                Ok(Ok(says)) => text(StatusCode::OK, says),
                Ok(Err((status, why))) => text(status, why),
                Err(_) => text(StatusCode::REQUEST_TIMEOUT, "that took too long: try again"),
            },
            _ => text(StatusCode::NOT_FOUND, "there is nothing here but /\n"),
        }
    }

    /// Every new snapshot, until the browser leaves or reads no more.
    fn events(&self) -> HttpResponse {
        let (mut out, body) = Channel::new(1);
        let mut snapshots = self.snapshots.clone();
        snapshots.mark_changed();
        tokio::spawn(async move {
            while snapshots.changed().await.is_ok() {
                let newest = serde_json::to_string(&*snapshots.borrow_and_update())
                    .expect("it has texts for keys");
                let sent = timeout(
                    PATIENCE,
                    out.send_data(format!("data: {newest}\n\n").into()),
                )
                .await;
                if !matches!(sent, Ok(Ok(()))) {
                    return;
                }
            }
        });
        answer(StatusCode::OK, "text/event-stream", Either::Right(body))
    }

    /// Only whoever has the token votes, and no page but this one sends it.
    async fn vote(&self, request: Request<Incoming>) -> Result<String, (StatusCode, String)> {
        let refused = |why: &str| Err((StatusCode::FORBIDDEN, why.to_string()));
        let is_ours =
            |origin| origin == format!("http://{}", header(&request, HOST).unwrap_or_default());
        if !header(&request, ORIGIN).is_none_or(is_ours) {
            return refused("another site asked for this vote, so nothing was done");
        }
        let given = header(&request, AUTHORIZATION).and_then(|given| given.strip_prefix("Bearer "));
        if !given.is_some_and(|given| given.as_bytes().ct_eq(self.token.as_bytes()).into()) {
            return refused(
                "to vote, open the link with the token that `interbot page` printed last",
            );
        }
        let wrong = |why: String| (StatusCode::BAD_REQUEST, why);
        let body = Limited::new(request.into_body(), MAX_VOTE)
            .collect()
            .await
            .map_err(|error| wrong(error.to_string()))?;
        let ballot: Value =
            serde_json::from_slice(&body.to_bytes()).map_err(|error| wrong(error.to_string()))?;
        let folder = self.folder.clone();
        let voted =
            spawn_blocking(move || vote(&folder, &ballot["proposal"], &ballot["choice"])).await;
        voted
            .map_err(|error| wrong(error.to_string()))?
            .map_err(|refusal| wrong(refusal.to_string()))
    }
}

fn header(request: &Request<Incoming>, name: HeaderName) -> Option<&str> {
    request.headers().get(name)?.to_str().ok()
}

/// Whether the browser was sent to an address. Of a name it only knows that some site said that it
/// leads here.
fn names_address(request: &Request<Incoming>) -> bool {
    let host = header(request, HOST).and_then(|host| host.parse::<Authority>().ok());
    host.is_some_and(|host| {
        let host = host.host().trim_start_matches('[').trim_end_matches(']');
        host == "localhost" || host.parse::<std::net::IpAddr>().is_ok()
    })
}

fn document() -> HttpResponse {
    let nonce = words::hex(&random_seed()[..16]);
    let rule = format!(
        "default-src 'none'; script-src 'nonce-{nonce}'; style-src 'nonce-{nonce}'; connect-src 'self'; img-src data:; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'"
    );
    let body = DOCUMENT.replace("NONCE", &nonce);
    let mut answer = answer(
        StatusCode::OK,
        "text/html; charset=utf-8",
        Either::Left(body.into()),
    );
    answer.headers_mut().insert(
        CONTENT_SECURITY_POLICY,
        rule.parse().expect("plain letters"),
    );
    answer
}

fn text(status: StatusCode, says: impl Into<Bytes>) -> HttpResponse {
    answer(
        status,
        "text/plain; charset=utf-8",
        Either::Left(Full::new(says.into())),
    )
}

fn answer(
    status: StatusCode,
    kind: &'static str,
    body: Either<Full<Bytes>, Channel<Bytes>>,
) -> HttpResponse {
    let answer = Response::builder()
        .status(status)
        .header(CONTENT_TYPE, kind)
        .header(CACHE_CONTROL, "no-store");
    let answer = answer
        .header("x-content-type-options", "nosniff")
        .header("referrer-policy", "no-referrer");
    answer.body(body).expect("these are good headers")
}
