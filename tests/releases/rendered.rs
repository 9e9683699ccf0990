//! The files that the renderers of releases saved next to their output.

use crate::listing::recordings_of;
use crate::support::{Place, shoal};
use std::fs;

#[test]
fn names_keep_the_meanings_that_releases_saved() {
    for sample in recordings_of("rendered") {
        let place = Place::new();
        let agent = place.start("one", &["--cluster", "prod"]);
        // The recorded services `eu.db` and `b.c` are down. Without the saved meanings, `eu.db` selects this one.
        assert_eq!(agent.put("/v1/agent/service/register", r#"{"Name": "db", "Tags": ["eu"]}"#).status, 200);
        let render = |out: &str| {
            let mut command = shoal();
            command.args(["render", "--once"]).arg(sample.join("template")).arg(place.path(out));
            assert!(command.env("SHOAL_SOCKET", agent.socket()).output().expect("runs").status.success());
            fs::read_to_string(place.path(out)).expect("was rendered")
        };
        fs::copy(sample.join(".out.names"), place.path(".out.names")).expect("is copied");
        assert_eq!([render("out").trim(), render("other").trim()], [";;", "db;;"], "{}", sample.display());
        let [recorded, kept] = [sample.join(".out.names"), place.path(".out.names")].map(fs::read_to_string);
        assert_eq!(recorded.expect("is recorded"), kept.expect("is kept"));
    }
}
