//! The task in which a [`Community`](super::Community)'s node runs, and how it ends.

use std::future::pending;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Waker};

use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};

use super::community::CommunityError;
use super::driver::{Host, Then};
use super::orders::{Ending, Order, WeakOrders};
use super::requests::OpenRequests;
use super::signals::termination;
use interbot::node::Node;

/// Starts the task, as a function of its own: else each program that starts a bot compiles the
/// whole host again.
pub(super) fn spawn_run(
    host: Host,
    listener: Option<TcpListener>,
    requests: OpenRequests,
    orders: mpsc::Receiver<Order>,
    over: watch::Sender<Ending>,
) {
    tokio::spawn(run(host, listener, requests, orders, over));
}

/// A runtime that ends drops its tasks wherever they wait, as after a `main` whose last line posts.
struct RunningHost<'a> {
    host: &'a mut Host,
    has_ended: bool,
}

impl Drop for RunningHost<'_> {
    fn drop(&mut self) {
        if !self.has_ended && !std::thread::panicking() {
            self.host.stop_at_once();
        }
    }
}

/// Runs the node until the program stops it, or lets go of its last handle.
async fn run(
    mut host: Host,
    listener: Option<TcpListener>,
    requests: OpenRequests,
    orders: mpsc::Receiver<Order>,
    over: watch::Sender<Ending>,
) {
    // The node calls one at a time.
    let requests = Mutex::new(requests);
    let locked = || requests.lock().unwrap_or_else(PoisonError::into_inner);
    let on_event = |node: &mut Node, now, event, cause| {
        locked().on_event(node, now, event, cause);
        Then::GoOn
    };
    let on_order = |node: &mut Node, now, order| locked().on_order(node, now, order);
    let on_idle = |node: &Node, writes| locked().on_idle(node, writes);
    let mut running = RunningHost {
        host: &mut host,
        has_ended: false,
    };
    let ended = running
        .host
        .run_with(listener, orders, on_event, on_order, on_idle)
        .await;
    running.has_ended = true;
    drop(running);
    let lost = host.close().await.pending_posts();
    let has_just_posted = locked().has_just_posted();
    drop(requests);
    over.send_replace(Some(match ended {
        Err(error) => Err(CommunityError::Disk(Arc::from(error))),
        Ok(_) if lost > 0 => Err(CommunityError::Unsent(lost)),
        Ok(false) if has_just_posted => Err(CommunityError::Unheard),
        Ok(_) => Ok(()),
    }));
}

pub(super) fn stop_on_signals(orders: WeakOrders) {
    let (terminated, mut interrupted) = (termination(), Box::pin(tokio::signal::ctrl_c()));
    // It listens only from its first poll on, and the task may begin late.
    let early = interrupted
        .as_mut()
        .poll(&mut Context::from_waker(Waker::noop()));
    tokio::spawn(async move {
        let terminated = async {
            match terminated {
                Ok(terminated) => terminated.await,
                // They end the process as they always did.
                Err(_) => pending().await,
            }
        };
        tokio::select! {
            Ok(()) = async { if let Poll::Ready(early) = early { early } else { interrupted.await } } => {}
            () = terminated => {}
        }
        orders.stop();
    });
}
