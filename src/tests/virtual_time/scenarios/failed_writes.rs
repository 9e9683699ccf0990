//! Whichever file of its data directory an agent fails to write, it writes soon after the disk has recovered.

use super::*;
use crate::virtual_time::machine::machine;

/// The names of the files that the first host has failed to write, and not written since.
fn unwritten(day: &Day) -> Vec<String> {
    let data_dir = day.host(FIRST).dir.join("var/data");
    let paths = machine(FIRST, |host| host.disk.unwritten.clone());
    let names = paths.iter().filter_map(|path| path.strip_prefix(&data_dir).ok());
    // A failed write of the journal is repeated as a write of the whole state.
    names.map(|name| name.display().to_string()).filter(|name| name != "journal").collect()
}

/// Makes the first host's disk read-only while `cause` runs, which must make the writes of `expected` fail.
async fn assert_catches_up(day: &Rc<Day>, expected: &[&str], cause: impl AsyncFnOnce()) {
    let fault = begin(day, 0, Disk(ReadOnly), 30);
    cause().await;
    sleep(seconds(20)).await;
    let failed = unwritten(day);
    assert!(expected.iter().all(|name| failed.iter().any(|file| file == name)), "only {failed:?} failed");

    fault.await.unwrap();
    sleep(seconds(10)).await;
    assert_eq!(unwritten(day), Vec::<String>::new());
}

#[test]
fn loss_that_is_seen_on_a_read_only_disk_is_saved_later() {
    script(&DayPlan::calm(2), async |day| {
        let cart = json!({"Name": "cart", "Check": {"TTL": "2s", "Status": "passing"}});
        let register = async || {
            insist(HostId(1), REGISTER, &cart).await;
        };
        assert_catches_up(day, &["losses"], register).await;
    });
}

#[test]
fn start_on_a_read_only_disk_is_saved_later() {
    script(&DayPlan::calm(2), async |day| {
        let restart = async || begin(day, 0, Outage(Kill, AtOnce), 1).await.unwrap();
        assert_catches_up(day, &["callers", "reserve"], restart).await;
    });
}
