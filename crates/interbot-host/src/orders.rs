//! Orders: how a program's handles reach the node's task.

use std::future::Future;
use std::time::Duration;

use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::time::sleep;

use super::community::CommunityError;
use super::requests::OpenRequests;
use interbot::Instant;
use interbot::node::Node;
use interbot::protocol::commands::{HandlerResult, InvocationId};

/// There may be as many as there are tasks, each of which waits for its answer. If some had to wait
/// for room, others could overtake them.
const MAX_ORDERS: usize = Semaphore::MAX_PERMITS;
/// How long posts wait for the first link after a start: as long as a dial may take.
const FIRST_LINK: Duration = Duration::from_secs(5);
/// How long a bot that stops tries to bring out what waits.
const LAST_WORDS: Duration = Duration::from_secs(5);

/// Something to do with the node.
pub(super) type Job = Box<dyn FnOnce(&mut Node, Instant, &mut OpenRequests) + Send>;

/// What the program tells the node's task.
pub(super) enum Order {
    Do(Job),
    /// A command has run here, and perhaps another bot waits for what it brought.
    Finish(Option<(InvocationId, HandlerResult)>),
    /// Send what waits, and stop.
    Stop,
    /// Stop now.
    Quit,
}

/// How a bot ended; nothing as long as it runs.
pub(super) type Ending = Option<Result<(), CommunityError>>;

/// The bot runs as long as somebody can give it orders.
#[derive(Clone)]
pub(super) struct Orders {
    to_node: mpsc::Sender<Order>,
    /// Also says stop when the last of them is dropped.
    stop: mpsc::Sender<()>,
    ending: watch::Receiver<Ending>,
}

/// The same for whoever does not keep the bot running.
#[derive(Clone)]
pub(super) struct WeakOrders {
    to_node: mpsc::WeakSender<Order>,
    stop: mpsc::WeakSender<()>,
    ending: watch::Receiver<Ending>,
}

impl Orders {
    pub(super) fn new(ending: watch::Receiver<Ending>) -> (Self, mpsc::Receiver<Order>) {
        let (to_node, orders) = mpsc::channel(MAX_ORDERS);
        let (stop, is_over) = mpsc::channel(1);
        tokio::spawn(stop_in_time(is_over, to_node.clone()));
        tokio::spawn(post_in_time(to_node.downgrade()));
        (
            Self {
                to_node,
                stop,
                ending,
            },
            orders,
        )
    }

    pub(super) fn downgrade(&self) -> WeakOrders {
        let (to_node, stop) = (self.to_node.downgrade(), self.stop.downgrade());
        WeakOrders {
            to_node,
            stop,
            ending: self.ending.clone(),
        }
    }

    /// Has the bot send what waits, and stop.
    pub(super) fn stop(&self) {
        // Full: somebody else said so.
        let _ = self.stop.try_send(());
    }

    /// Has this done after all that was asked for before.
    async fn send(&self, order: Order) -> Result<(), CommunityError> {
        match self.to_node.try_send(order) {
            Ok(()) => Ok(()),
            Err(_) => Err(self.reason().await),
        }
    }

    /// Has something done beside the node, which answers when it can.
    pub(super) fn ask<T: Send + 'static>(
        &self,
        act: impl FnOnce(&mut Node, Instant, &mut OpenRequests, oneshot::Sender<T>) + Send + 'static,
    ) -> impl Future<Output = Result<T, CommunityError>> + Send {
        let (reply, answer) = oneshot::channel();
        let job: Job = Box::new(move |node, now, requests| act(node, now, requests, reply));
        // Apart, so that it is compiled once for each kind of answer, and not for each job.
        self.give(job, answer)
    }

    async fn give<T>(&self, job: Job, answer: oneshot::Receiver<T>) -> Result<T, CommunityError> {
        self.send(Order::Do(job)).await?;
        self.hear(answer).await
    }

    /// The same, and whatever was written by then is durable.
    pub(super) async fn ask_and_write<T: Send + 'static, E: Send + 'static>(
        &self,
        act: impl FnOnce(&mut Node, Instant, &OpenRequests) -> Result<T, E> + Send + 'static,
    ) -> Result<T, CommunityError>
    where
        CommunityError: From<E>,
    {
        let (written, is_written) = oneshot::channel();
        let done = self.ask(move |node, now, requests, reply| {
            let done = act(node, now, requests);
            if done.is_ok() {
                requests.wait_for_disk(written);
            }
            let _ = reply.send(done);
        });
        let done = done.await??;
        self.hear(is_written).await?;
        Ok(done)
    }

    /// Waits for an answer that comes unless the bot ends.
    pub(super) async fn hear<T>(&self, answer: oneshot::Receiver<T>) -> Result<T, CommunityError> {
        match answer.await {
            Ok(answer) => Ok(answer),
            Err(_) => Err(self.reason().await),
        }
    }

    /// Waits until the bot has ended.
    pub(super) async fn ended(&self) -> Result<(), CommunityError> {
        let mut ending = self.ending.clone();
        // Without a word it ended when its runtime did.
        let ended = ending
            .wait_for(Option::is_some)
            .await
            .map_err(|_| CommunityError::Stopped)?;
        ended.clone().unwrap_or(Ok(()))
    }

    /// Why nobody does anything any more.
    async fn reason(&self) -> CommunityError {
        match self.ended().await {
            Err(error @ CommunityError::Disk(_)) => error,
            _ => CommunityError::Stopped,
        }
    }
}

impl WeakOrders {
    /// As [`Orders::stop`].
    pub(super) fn stop(&self) {
        self.upgrade().iter().for_each(Orders::stop);
    }

    /// Tells that a command has run; also when the last handle is gone.
    pub(super) fn finish(&self, answer: Option<(InvocationId, HandlerResult)>) {
        let _ = self
            .to_node
            .upgrade()
            .map(|to_node| to_node.try_send(Order::Finish(answer)));
    }

    pub(super) fn upgrade(&self) -> Result<Orders, CommunityError> {
        let (to_node, stop) = self
            .to_node
            .upgrade()
            .zip(self.stop.upgrade())
            .ok_or(CommunityError::Stopped)?;
        Ok(Orders {
            to_node,
            stop,
            ending: self.ending.clone(),
        })
    }
}

/// Ends the time in which posts wait for the first link.
async fn post_in_time(to_node: mpsc::WeakSender<Order>) {
    sleep(FIRST_LINK).await;
    let publish: Job = Box::new(|node, now, requests| requests.publish_waiting(node, now));
    let _ = to_node
        .upgrade()
        .map(|to_node| to_node.try_send(Order::Do(publish)));
}

/// Passes the word on, and after some time for what waits the last one.
async fn stop_in_time(mut is_over: mpsc::Receiver<()>, to_node: mpsc::Sender<Order>) {
    let stop = async {
        is_over.recv().await;
        let _ = to_node.send(Order::Stop).await;
        sleep(LAST_WORDS).await;
        let _ = to_node.send(Order::Quit).await;
    };
    tokio::select! {
        () = stop => {}
        () = to_node.closed() => {}
    }
}
