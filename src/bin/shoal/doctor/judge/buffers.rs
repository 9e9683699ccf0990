//! The buffers of the gossip socket, and the datagrams that the kernel dropped because a buffer was full.

use super::super::finding::{DoctorFinding, DoctorReport, FindingName, Severity};
use super::{Facts, show_bytes};

/// Number of other members from which on bursts exceed the default buffers of the kernel.
const LARGE_CLUSTER: usize = 200;

pub(super) fn judge(facts: &Facts, report: &mut DoctorReport) {
    let before = report.findings.len();
    let e = &facts.examination;
    let socket = &e.socket;
    // The kernel reports twice the granted size, because it adds its own overhead (socket(7)).
    let granted = socket.receive_buffer.map(|bytes| bytes / 2);
    let raise = format!(
        "`sysctl -w net.core.rmem_max={wanted} net.core.wmem_max={wanted}`, save it in /etc/sysctl.d/shoal.conf, and \
         restart the agent",
        wanted = socket.buffer_wanted
    );
    let drops = socket.drops.unwrap_or(0);
    if drops > 0 {
        let room = granted.map_or("unknown".to_owned(), show_bytes);
        report.add(
            DoctorFinding::new(FindingName::ReceiveBufferOverflow, Severity::Warning, &e.node)
                .seen(format!("the kernel dropped {drops} datagrams because the receive buffer was full ({room})"))
                .means(
                    "the agent read too slowly (it was suspended, or the host is overloaded), or a burst was larger \
                     than the buffer; anti-entropy repairs the lost changes later",
                )
                .remedy(format!("if the number grows: {raise}; see also the findings about load")),
        );
    }
    if let Some(granted) = granted.filter(|granted| *granted < socket.buffer_wanted) {
        let matters = drops > 0 || e.others >= LARGE_CLUSTER;
        let max = socket.receive_buffer_max.map_or("unknown".to_owned(), |max| max.to_string());
        report.add(
            DoctorFinding::new(
                FindingName::ReceiveBufferSmall,
                if matters { Severity::Warning } else { Severity::Note },
                &e.node,
            )
            .seen(format!(
                "the receive buffer has {}, expected {} (net.core.rmem_max = {max})",
                show_bytes(granted),
                show_bytes(socket.buffer_wanted)
            ))
            .means(
                "the buffer is too small for the bursts of a large cluster, but sufficient for a small one",
            )
            .remedy(raise),
        );
    }
    let room = granted.map_or("of unknown size".to_owned(), |granted| format!("of {}", show_bytes(granted)));
    let dropped = if socket.drops.is_some() { "no datagrams" } else { "an unknown number of datagrams" };
    report.pass_since(before, "buffers", format!("a receive buffer {room}, {dropped} dropped by the kernel"));
}

#[cfg(test)]
mod tests {
    use super::super::testing::{found, names};
    use super::*;

    #[test]
    fn small_buffer_is_a_note_and_in_a_large_cluster_a_warning() {
        let small = |facts: &mut Facts| facts.examination.socket.receive_buffer = Some(425_984);
        let note = &found(judge, small)[0];
        assert_eq!((note.name.as_str(), note.severity), ("receive_buffer_small", Severity::Note));
        assert!(note.seen.starts_with("the receive buffer has 208 KiB, expected 4096 KiB"), "{}", note.seen);
        assert!(note.remedy.contains("sysctl -w net.core.rmem_max=4194304"));
        let large = found(judge, |facts| {
            small(facts);
            facts.examination.others = 500;
        });
        assert_eq!(large[0].severity, Severity::Warning);
    }

    #[test]
    fn drops_and_a_small_buffer_are_warnings() {
        let dropped = |facts: &mut Facts| {
            facts.examination.socket.drops = Some(12);
            facts.examination.socket.receive_buffer = Some(425_984);
        };
        let found = found(judge, dropped);
        assert!(found.iter().all(|f| f.severity == Severity::Warning));
        assert!(found[0].seen.contains("dropped 12 datagrams"));
        assert_eq!(names(judge, dropped), ["receive_buffer_overflow", "receive_buffer_small"]);
    }
}
