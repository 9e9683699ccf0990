//! Renders the examples of the documentation with arbitrary registrations. A further service may only add
//! lines, and each of them must have a form that the proxy accepts. `.ci/registered_text.py` tests this with
//! the proxies themselves.

use super::super::message::WorkerOutcome;
use super::super::table::{InstanceSelection, TemplateInstance, TemplateService};
use super::*;
use proptest::prelude::*;
use regex::Regex;

const HAPROXY: &str = r#"(?x)^(?:
    |\x20{4}use_backend\ [\w.-]+\ if\ \{\ path_beg\ /(?:[^\x00-\x20"'\\\#\x7f]|\\[\x20"'\\\#]|\\x[0-9a-f]{2})*\ \}
    |backend\ [\w.-]+
    |\x20{4}timeout\ connect\ 2s
    |\x20{4}option\ http-server-close
    |\x20{4}server\ [\w.-]+:[\w.-]+(?::spare)?\ [\w.:\[\]-]+:\d+\ weight\ \d+
        (?:\ backup|\ check\ observe\ layer4\ error-limit\ 1\ on-error\ mark-down\ rise\ 5)?
        (?:\ resolvers\ system\ init-addr\ last,none\ resolve-opts\ allow-dup-ip)?
    |\x20{4}\#\ [^\x00-\x1f\x7f]*
)$"#;
const NGINX: &str = r"(?x)^(?:
    |upstream\ [\w.-]+\ \{
    |\x20{4}zone\ shoal:[\w.-]+\ \d+k;
    |\x20{4}server\ [\d.]+:\d+\ (?:weight=\d+(?:\ max_fails=0)?|down)(?:\ backup)?;
    |\x20{4}server\ \[[\da-fA-F.:]+\]:\d+\ (?:weight=\d+(?:\ max_fails=0)?|down)(?:\ backup)?;
    |\x20{4}\#\ [^\x00-\x1f\x7f]*
    |\}
)$";

/// Text that tries to break out of its place.
fn text() -> impl Strategy<Value = String> {
    let parts = prop::sample::select(vec![
        "a",
        "-",
        "--",
        "_",
        " ",
        "\n",
        "\r",
        "\t",
        "\0",
        "\\",
        "\"",
        "'",
        "#",
        ";",
        "{",
        "}",
        "$",
        "/",
        ":",
        "é",
        " } evil { ",
        "\n    server evil 6.6.6.6:1\n",
        ";\nserver 6.6.6.6:1;",
        "\u{10FF0A}",
        "\u{2028}",
        "\u{7f}",
    ]);
    prop_oneof![prop::collection::vec(parts, 1..5).prop_map(|parts| parts.concat()), "\\PC{1,8}"]
}

prop_compose! {
    fn instance()(
        (id, node, tag, key) in (text(), text(), text(), text()),
        path in prop_oneof![text(), text().prop_map(|text| format!("/{text}"))],
        address in prop_oneof![text(), prop::sample::select(vec!["10.0.0.9", "::1", "a.example", "1.2.3", "fd@3"])
            .prop_map(str::to_owned)],
        port in prop::sample::select(vec![0, 1, 65_535]),
        weight in prop::sample::select(vec![0, 1, 65_535]),
        health in prop::sample::select(vec!["passing", "warning", "critical"]),
        rank in 0..3_u32,
        left_out in prop::sample::select(vec!["", "zone", "silent", "standby"]),
    ) -> TemplateInstance {
        TemplateInstance {
            service: "x".to_owned(),
            endpoint: crate::client::Endpoint::join(&address, port),
            tags: vec![tag],
            meta: [("path".to_owned(), path.clone()), (key, path)].into(),
            health: health.to_owned(),
            left_out: left_out.to_owned(),
            id, node, address, port, weight, rank,
            ..TemplateInstance::default()
        }
    }
}

fn ordinary(service: &str) -> TemplateInstance {
    TemplateInstance {
        service: service.to_owned(),
        id: format!("{service}-1"),
        node: "n1".to_owned(),
        address: "10.0.0.5".to_owned(),
        port: 80,
        endpoint: "10.0.0.5:80".to_owned(),
        meta: [("path".to_owned(), format!("/{service}"))].into(),
        weight: 1,
        health: "passing".to_owned(),
        ..TemplateInstance::default()
    }
}

/// The lines of an example with the services cart and web, and `more`.
fn lines(example: &str, format: EscapeFormat, more: Option<(&str, &[TemplateInstance])>) -> Vec<String> {
    let path = format!("{}/docs/examples/{example}", env!("CARGO_MANIFEST_DIR"));
    let source = std::fs::read_to_string(path).expect("the example is there");
    let source = source.replace(r#"["web"]"#, r#"services()|map(attribute="name")|list"#);
    let mut services = vec![("cart", vec![ordinary("cart")]), ("web", vec![ordinary("web")])];
    services.extend(more.map(|(name, rows)| (name, rows.to_vec())));
    let names = services
        .iter()
        .map(|(name, _)| TemplateService { name: (*name).to_owned(), tags: Vec::new() })
        .collect();
    let mut answers = vec![(TemplateTopic::Services, TemplateData::Services(names))];
    let topic = |name: &str| {
        TemplateTopic::Service(escape::without_marks(name).to_lowercase(), InstanceSelection::default())
    };
    answers
        .extend(services.into_iter().map(|(name, rows)| (topic(name), TemplateData::Instances(rows, None))));
    let mut renderer = Renderer::new(RenderJob { name: example.to_owned(), source, format });
    renderer.add_answers(&serde_json::to_vec(&answers).expect("is JSON")).expect("are answers");
    loop {
        let missing = match renderer.render() {
            (_, Some(text)) => return text.split('\n').map(str::to_owned).collect(),
            (reply, None) => match reply.outcome {
                WorkerOutcome::Missing(missing) => missing,
                other => panic!("{other:?}"),
            },
        };
        // A lookup with `monitor=true` is a separate question.
        let answer = |asked: TemplateTopic| {
            let is_whole = |name: &str| match &asked {
                TemplateTopic::Service(asked, _) => *asked == escape::without_marks(name).to_lowercase(),
                _ => false,
            };
            let rows = more.filter(|(name, _)| is_whole(name)).map(|(_, rows)| rows.to_vec());
            (asked, TemplateData::Instances(rows.unwrap_or_default(), None))
        };
        let answers = Vec::from_iter(missing.into_iter().map(answer));
        renderer.add_answers(&serde_json::to_vec(&answers).expect("is JSON")).expect("are answers");
    }
}

proptest! {
    #![proptest_config(shoal_testkit::cases(100))]

    #[test]
    fn any_registration_changes_only_the_lines_of_its_service(
        name in text(),
        rows in prop::collection::vec(instance(), 0..4),
    ) {
        prop_assume!(!["web", "cart"].contains(&name.to_lowercase().as_str()));
        for (example, format, shape) in [
            ("haproxy.cfg.j2", EscapeFormat::Haproxy, HAPROXY),
            ("nginx-upstreams.conf.j2", EscapeFormat::Nginx, NGINX),
        ] {
            let shape = Regex::new(shape).expect("an expression");
            let without = lines(example, format, None);
            let with = lines(example, format, Some((&name, &rows)));
            let mut rest = without.iter().peekable();
            for line in &with {
                if rest.next_if_eq(&line).is_none() {
                    prop_assert!(shape.is_match(line), "{line:?}");
                }
            }
            prop_assert_eq!(rest.next(), None, "a line of another service has gone");
        }
    }
}
