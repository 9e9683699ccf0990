//! Keys that describe real clusters, and what happens to them.

use super::*;

/// The numbers of the hosts that crash at each time.
fn crashes(repeat: &str) -> Vec<Vec<usize>> {
    let text = format!(
        "[[faults]]\nat = \"1s\"\ndo = \"crash\"\nnodes.pick = 2\nfor = \"1s\"\nrepeat = {{ pause = \"1s\"{repeat} }}"
    );
    let built = build(&text);
    let at =
        |second| (0..5).filter(|n| built.contains(&format!("({second}s, Crash(HostId({n})))"))).collect();
    (1..60).step_by(2).map(at).filter(|hosts: &Vec<usize>| !hosts.is_empty()).collect()
}

#[test]
fn repetitions_have_the_same_nodes_or_new_draws_or_each_node_once() {
    let (same, anew, others) = (crashes(""), crashes(", draw = \"anew\""), crashes(", draw = \"others\""));
    assert_eq!(same, vec![same[0].clone(); 30]);
    assert!(anew.len() == 30 && (0..5).all(|n| anew.concat().contains(&n)), "{anew:?}");
    let mut all = others.concat();
    all.sort_unstable();
    assert_eq!((others.len(), all), (3, vec![0, 1, 2, 3, 4]));
}

#[test]
fn each_node_draws_its_time_from_a_span() {
    let built = build(
        "[[faults]]\nat = \"1s\"\ndo = \"pause\"\nnodes = \"all\"\nfor = { min = \"2s\", max = \"4s\" }",
    );
    let ends = built.split('(').filter_map(|part| part.strip_suffix("s, Resume")?.parse::<f64>().ok());
    let ends: Vec<f64> = ends.collect();
    assert!(
        ends.len() == 5 && ends[0] != ends[1] && ends.iter().all(|at| (3.0..=5.0).contains(at)),
        "{built}"
    );
}

#[test]
fn latency_between_groups_applies_both_ways_and_affects_no_host() {
    let text = |writer| {
        format!(
            "lasts = \"20s\"\nnodes = [{{ name = \"a\", count = 3, start = \"settled\", tags.zone = \"a\" }}, \
             {{ name = \"b\", count = 3, start = \"settled\" }}]\n\
             latencies = [{{ between = [\"zone=a\", \"b*\"], latency = \"20ms\" }}]\n\
             load = [{{ do = \"register\", nodes = \"{writer}\", from = \"1s\", count = 1 }}]\n\
             faults = [{{ at = \"2s\", do = \"isolate\", nodes = \"b2\", for = \"10s\" }}]"
        )
    };
    for writer in ["a0", "b0"] {
        let file = parse("zones.toml", &text(writer)).unwrap_or_else(|e| panic!("{e}"));
        let report = file.scenario(&Point::default(), Mode::Shoal, 1).expect("valid").run(1);
        let times = &report.metrics.propagation;
        assert!(times.quantile(0.0).as_millis() < 5 && times.max().as_millis() >= 20, "{times:?}");
        assert!(report.metrics.verdicts.iter().any(|it| it.subject_faulty && !it.observer_faulty));
    }
}

#[test]
fn included_file_gives_its_cluster_and_errors_name_the_right_file() {
    let cluster = "lasts = \"9s\"\n[[nodes]]\ncount = 3\nsettings.witnesses = 2\n[[faults]]\nat = \"1s\"\ndo = \"crash\"\nnodes = \"n0\"";
    let with = |own: &str, cluster: &str| {
        let text = format!("include = \"mine.toml\"\nlasts = \"5s\"\n{own}");
        parse_including("own.toml", &text, ("mine.toml", cluster)).map_err(|error| error.to_string())
    };
    let file = with("settings.witnesses = 4\n[[nodes]]\nname = \"more\"", cluster).expect("valid");
    let scenario = file.scenario(&Point::default(), Mode::Shoal, 1).expect("valid");
    assert_eq!(scenario.nodes.iter().map(|node| node.config.witnesses).collect::<Vec<_>>(), [4; 4]);
    assert!(!format!("{scenario:?}").contains("Crash"));
    let late = cluster.replace("count = 3", "count = 3\nservices = 1")
        + "\n[[callers]]\nservice = \"web\"\nnodes = \"all\"\nrate = 1\nfrom = \"8s\"";
    for (own, cluster, error) in [
        ("network.los = 0", cluster, "own.toml:3: unknown key network.los"),
        ("", &format!("latences = []\n{cluster}"), "mine.toml:1: unknown key latences"),
        ("", &late, "mine.toml:14: callers.from"),
        ("", &format!("include = \"own.toml\"\n{cluster}"), "mine.toml:1: include"),
    ] {
        let found = with(own, cluster).expect_err(error);
        assert!(found.starts_with(error), "{found}");
    }
}

#[test]
fn unknown_key_is_refused_in_every_table() {
    fn tables<'a>(value: &'a mut toml::Value, skip: &mut usize) -> Option<&'a mut toml::Table> {
        match value {
            toml::Value::Array(list) => list.iter_mut().find_map(|item| tables(item, skip)),
            toml::Value::Table(table) => {
                if *skip == 0 {
                    return Some(table);
                }
                *skip -= 1;
                // These take any key.
                let fixed = table
                    .iter_mut()
                    .filter(|(key, _)| !["tags", "known", "grid", "groups"].contains(&key.as_str()));
                fixed.map(|(_, value)| value).find_map(|item| tables(item, skip))
            }
            _ => None,
        }
    }
    // Keys are written in alphabetical order, and a group has to follow those that it uses.
    let text = include_str!("everything.toml").replace("victims", "aims");
    let whole = toml::Value::Table(text.parse().expect("TOML"));
    let text_with = |mut number: usize, key: bool| {
        let mut changed = whole.clone();
        let table = tables(&mut changed, &mut number)?;
        table.extend(key.then(|| ("exclude".to_owned(), "n0".into())));
        Some(changed.as_table()?.to_string())
    };
    parse("all.toml", &text_with(0, false).expect("a table")).unwrap_or_else(|e| panic!("{e}"));
    let texts: Vec<String> = (0..).map_while(|number| text_with(number, true)).collect();
    assert!(texts.len() > 50, "{}", texts.len());
    for text in texts {
        let error = parse("all.toml", &text).expect_err(&text).to_string();
        assert!(error.contains("exclude"), "{error}");
    }
}
