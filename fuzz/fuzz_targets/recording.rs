//! Fuzzes the parser and the replayer for recordings of a node's inputs. Both must report malformed
//! recordings without panicking.
#![no_main]

use interbot::recording::Recording;
use interbot::sim::replay::Replay;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    match Recording::read(bytes) {
        Ok(recording) => {
            let mut replay = Replay::new(recording);
            while let Some(step) = replay.step() {
                let _ = step.to_string();
            }
        }
        Err(error) => assert!(!error.to_string().is_empty()),
    }
});
