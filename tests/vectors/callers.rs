//! The vectors of surveys.

use super::{check_file, check_frames, frame_vectors};
use shoal_protocol::model::NodeKey;
use shoal_protocol::wire::Frame;
use shoal_protocol::wire::callers::{
    CallerCoverage, CallerIdentity, CallerKey, CallerPage, CallerQuery, CallerRequest, CallerResponse,
    CallerRow, CallerSelection, ConnectionRow, LookupInterface, ServiceHash,
};

const NUMBER: u64 = 0x0123_4567_89ab_cdef;

pub(super) fn frames() -> Vec<(&'static str, Frame)> {
    let frames = [
        request(CallerSelection::All),
        request(CallerSelection::Service(ServiceHash::of("Web"))),
        request(CallerSelection::ServiceNames),
        request(CallerSelection::InVain),
        response(),
        connections(),
    ];
    frames.into_iter().map(|frame| (frame.kind(), frame)).collect()
}

fn request(selection: CallerSelection) -> Frame {
    let query = CallerQuery { selection, within_ms: 2_592_000_000 };
    Frame::CallersRequest(CallerRequest {
        survey: NUMBER,
        asker: NodeKey(7),
        query,
        after: None,
        wants_small: true,
    })
}

fn response() -> Frame {
    let [program, parent, service] = ["curl", "cron", "cart"].map(str::to_owned);
    let row = CallerRow {
        service: "web".to_owned(),
        cluster: "eu".to_owned(),
        interface: LookupInterface::Watch,
        caller: CallerIdentity {
            address: Some([10, 0, 0, 7].into()),
            uid: Some(1_000),
            program,
            parent,
            service,
        },
        user: "app".to_owned(),
        count: 300,
        age_ms: 70_000,
        is_open: false,
        has_returned: true,
    };
    let coverage =
        CallerCoverage { began_ms: 90_000, dropped_registered_ms: None, dropped_unknown_ms: Some(5) };
    let next = Some(CallerKey { service: ServiceHash(NUMBER), caller: 1 });
    let page = CallerPage { coverage: Some(coverage), rows: vec![row], next };
    let response = CallerResponse { survey: NUMBER, responder: NodeKey(8), after: None, page };
    Frame::CallersResponse(Box::new(response))
}

fn connections() -> Frame {
    let [proxy, cluster, address, node, id] =
        ["names", "eu", "10.0.0.8:80", "n8", "web-1"].map(str::to_owned);
    Frame::Connections(vec![ConnectionRow {
        proxy,
        cluster,
        address,
        node,
        id,
        users: vec!["app".to_owned()],
        is_silent: true,
        open: 3,
        opened: 300,
        failed_attempts: 2,
        server_resets: 99,
        proxy_resets: vec![("silent".to_owned(), 4)],
        error_age_ms: Some(70_000),
    }])
}

#[test]
fn frames_of_surveys_encode_to_their_vectors_and_back() {
    let samples = frames();
    check_frames(&samples, &check_file("callers.json", &frame_vectors(&samples)));
}
