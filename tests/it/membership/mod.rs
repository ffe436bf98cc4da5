//! Tests of join/leave voting.

mod applicant;
mod attacks;
mod backlog;
mod bad_input;
mod block_sync;
mod checkpoints;
mod departures;
mod evidence;
mod fixture;
mod gossip;
mod governance;
mod harness;
mod inviter;
mod mempool;
mod nodes;
mod owners;
mod restarts;
mod rounds;
mod scale;
mod startup;
mod subject;
mod submissions;
mod tendermint;
mod twins;
mod vectors;
mod verifier;
mod versions;
mod voting_periods;
mod years;

use std::time::Duration;

use bytes::Bytes;
use interbot::LinkId;
use interbot::internal::protocol::membership::consensus::VoteKind::{Precommit, Prevote};
use interbot::internal::protocol::membership::*;
use interbot::internal::wire::Codec;
use interbot::membership::*;

use self::fixture::*;
use self::harness::*;
use self::subject::*;
