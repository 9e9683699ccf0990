//! Metrics of this process, read from the system on request.

use super::log_queue::LOG_QUEUE;
use crate::host::os;
use crate::view::Exposition;
use nix::sys::resource::{Resource, UsageWho, getrlimit, getrusage};
use nix::sys::time::TimeVal;

/// Appends the metrics. Values that cannot be read are omitted.
pub(super) fn expose(started_unix_ms: u64, out: &mut Exposition) {
    if let Ok(usage) = getrusage(UsageWho::RUSAGE_SELF) {
        let seconds = |time: TimeVal| time.tv_sec() as f64 + time.tv_usec() as f64 / 1e6;
        out.value("process_cpu_seconds_total", seconds(usage.user_time()) + seconds(usage.system_time()));
    }
    if let Some(bytes) = os::resident_bytes() {
        out.value("process_resident_memory_bytes", bytes);
    }
    if let Some(files) = os::open_files() {
        out.value("process_open_fds", files);
    }
    if let Ok((soft, _)) = getrlimit(Resource::RLIMIT_NOFILE) {
        out.value("process_max_fds", soft);
    }
    out.value("shoal_log_queued_bytes", LOG_QUEUE.queued_bytes());
    out.value("shoal_log_lines_dropped_total", LOG_QUEUE.dropped_lines());
    out.value("process_start_time_seconds", started_unix_ms as f64 / 1e3);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_memory_files_and_cpu_time_of_this_process() {
        let mut out = Exposition::default();
        expose(1_500, &mut out);
        let text = out.into_text();
        let value = |name: &str| -> f64 {
            let line = text.lines().find_map(|line| line.strip_prefix(&format!("{name} ")));
            line.unwrap_or_else(|| panic!("no {name} in {text}")).parse().expect("a number")
        };
        assert!(value("process_resident_memory_bytes") > 100_000.0, "{text}");
        assert!(
            value("process_open_fds") >= 3.0 && value("process_max_fds") >= value("process_open_fds"),
            "{text}"
        );
        assert!(value("process_cpu_seconds_total") >= 0.0);
        assert_eq!(value("process_start_time_seconds"), 1.5);
    }
}
