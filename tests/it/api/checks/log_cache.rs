//! The limits of the cache that keeps a log sorted between the pages of a scan.

use super::*;

const RECORDS: u32 = 200;

/// Writes `count` entries, whose keys are numbers after `prefix`.
fn write(hosts: &mut Hosts, namespace: &str, prefix: &str, count: u32) {
    let entries = (0..count).map(|n| api::BatchEntry::new(format!("{prefix}{n}"), Json::NULL));
    let report = hosts.ok(ANN, api::PutBatch::new(namespace, entries.collect()));
    assert_eq!(report.rejected, []);
}

/// Fills a log, and reads two pages of one record each. Returns the request for the second page.
fn begin_scan(hosts: &mut Hosts, log: &str, records: u32) -> api::ScanRecords {
    write(hosts, log, "", records);
    let mut scan = api::ScanRecords::new(log).with_limit(1);
    scan.cursor = hosts.ok(ANN, scan.clone()).next;
    hosts.ok(ANN, scan.clone());
    scan
}

/// Returns `true` if `scan` finds its log sorted. Sorting it would keep a copy of each id.
fn is_cached(hosts: &mut Hosts, scan: api::ScanRecords) -> bool {
    let allocations = allocation_counter::measure(|| _ = hosts.ok(ANN, scan));
    allocations.count_current < i64::from(RECORDS / 2)
}

#[test]
fn only_the_logs_of_the_last_four_unfinished_scans_stay_sorted() {
    // A scan of two records ends with its second page.
    for (others, records, expected) in [(3, 3, true), (4, 3, false), (4, 2, true)] {
        let mut hosts = Hosts::fixed(1);
        let scan = begin_scan(&mut hosts, "quotes", RECORDS);
        for other in 0..others {
            begin_scan(&mut hosts, &format!("log{other}"), records);
        }
        assert_eq!(is_cached(&mut hosts, scan), expected, "{others} {records}");
    }
}

#[test]
fn log_stays_sorted_while_it_gains_at_most_100_records_between_two_pages() {
    for (added, expected) in [(100, true), (101, false)] {
        let mut hosts = Hosts::fixed(1);
        let scan = begin_scan(&mut hosts, "quotes", RECORDS);
        write(&mut hosts, "quotes", "new", added);

        // None of these adds a record to the log.
        write(&mut hosts, "other", "", 1);
        write(&mut hosts, "quotes", "scope/", 1);
        hosts.ok(ANN, api::Delete::new("quotes", "7"));
        assert_eq!(is_cached(&mut hosts, scan), expected, "{added}");
    }
}
