//! The service keys that releases generated, and the rules that they printed for them.

use crate::listing::recordings_of;
use crate::samples::copy_private;
use crate::support::Place;
use std::fs;

#[test]
fn signs_with_the_service_keys_of_releases() {
    for sample in recordings_of("protected") {
        let rule = fs::read_to_string(sample.join("protect.toml")).expect("is readable");
        let rule = rule.replace("enforce = false", "enforce = true");
        let instances_with = |keys: &str| {
            let place = Place::new();
            copy_private(&sample.join("db.key"), &place.path("db.key"));
            let keys = keys.replace("KEY", &place.path("db.key").display().to_string());
            let settings = place.path("settings.toml");
            fs::write(&settings, format!("{keys}\n{rule}\n[[service]]\nname = 'db'")).expect("is written");
            let agent = place.start("one", &["--config", &settings.display().to_string()]);
            agent.get("/v1/health/service/db").json().as_array().expect("is a list").len()
        };
        assert_eq!(instances_with("service_key_files = ['KEY']"), 1, "{}", sample.display());
        assert_eq!(instances_with(""), 0, "{}", sample.display());
    }
}
