//! The vectors of surveys. Their frames are not variants of `Frame`.

use super::meaning::hex;
use super::{check_file, unhex};
use serde_json::{Value, json};
use shoal::model::NodeKey;
use shoal::wire::Frame;
use shoal::wire::callers::{
    CallerCoverage, CallerFrame, CallerIdentity, CallerKey, CallerPage, CallerQuery, CallerRequest,
    CallerResponse, CallerRow, CallerSelection, LookupInterface, ServiceHash,
};

const NUMBER: u64 = 0x0123_4567_89ab_cdef;
const NUMBER_HEX: &str = "0123456789abcdef";

fn requests() -> Vec<(CallerFrame, Value)> {
    let web = ServiceHash::of("Web");
    let selections = [
        (CallerSelection::All, json!({"is": "all"})),
        (CallerSelection::Service(web), json!({"is": "service", "hash": format!("{:016x}", web.0)})),
        (CallerSelection::ServiceNames, json!({"is": "names"})),
        (CallerSelection::InVain, json!({"is": "in_vain"})),
    ];
    let request = |(selection, meaning)| {
        let query = CallerQuery { selection, within_ms: 2_592_000_000 };
        let request =
            CallerRequest { survey: NUMBER, asker: NodeKey(7), query, after: None, wants_small: true };
        let says = json!({
            "survey": NUMBER_HEX, "asker": "0000000000000007", "selection": meaning, "within_ms": query.within_ms,
            "after": null, "wants_small": true,
        });
        (CallerFrame::Request(request), json!({"kind": "callers_request", "says": says}))
    };
    selections.into_iter().map(request).collect()
}

fn response() -> (CallerFrame, Value) {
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
    let says = json!({
        "survey": NUMBER_HEX, "responder": "0000000000000008", "after": null,
        "coverage": {"began_ms": 90_000, "dropped_registered_ms": null, "dropped_unknown_ms": 5},
        "rows": [{
            "service": "web", "cluster": "eu", "interface": 5, "address": "10.0.0.7", "uid": 1_000, "program": "curl",
            "parent": "cron", "caller_service": "cart", "user": "app", "count": 300, "age_ms": 70_000, "is_open": false,
            "has_returned": true,
        }],
        "next": {"service": NUMBER_HEX, "caller": "0000000000000001"},
    });
    let response = CallerResponse { survey: NUMBER, responder: NodeKey(8), after: None, page };
    (CallerFrame::Response(response), json!({"kind": "callers_response", "says": says}))
}

#[test]
fn frames_of_surveys_encode_to_their_vectors_and_back() {
    let samples: Vec<_> = requests().into_iter().chain([response()]).collect();
    let vector = |(frame, meaning): &(CallerFrame, Value)| {
        let mut bytes = Vec::new();
        frame.encode_into(&mut bytes);
        json!({"name": meaning["kind"], "hex": hex(&bytes), "frame": meaning})
    };
    let vectors = check_file("callers.json", &samples.iter().map(vector).collect());
    for (at, (frame, _)) in samples.into_iter().enumerate() {
        let mut bytes = unhex(&vectors[at]["hex"]);
        // A newer version may append further fields.
        bytes.extend([1, 2, 3]);
        assert_eq!(CallerFrame::decode(bytes[0], &bytes[3..]), Ok(Some(frame)));
        assert_eq!(Frame::decode(bytes[0], &bytes[3..]), Ok(None));
    }
}
