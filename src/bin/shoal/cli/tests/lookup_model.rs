//! Compares `shoal resolve` and templates with the rule in `docs/reference/preference.md`, as the library's test of the same name
//! does for the agent's own interfaces.

#[allow(dead_code, reason = "the library's test uses more of it")]
#[path = "../../../../agent/tests/lookup_model/catalog.rs"]
mod catalog;
#[allow(dead_code, reason = "the library's test uses more of it")]
#[path = "../../../../agent/tests/lookup_model/rule.rs"]
mod rule;

use catalog::ModelCatalog;
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use rule::{Group, ModelRequest};
use serde_json::Value;
use shoal::agent::testing::TestAgent;
use shoal::serve::api::testing;
use std::collections::BTreeSet;

const ROUNDS: usize = 10;

#[test]
fn commands_return_what_the_rule_says() {
    for seed in shoal_testkit::seeds(0..18) {
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut catalog = ModelCatalog::draw(&mut rng);
        let agent = TestAgent::start();
        let mut linked = catalog.link(&agent.world());
        for round in 0..ROUNDS {
            agent.world().edit(|builder| catalog.own.show(builder));
            catalog.linked.show(&mut linked);
            linked.publish();
            let request = ModelRequest { only_blue: false, ..ModelRequest::draw(&catalog, &mut rng) };
            let mut results = vec![resolve(&agent, &request)];
            if !request.named_port {
                results.push(render(&agent, &request));
            }
            let expected: Vec<_> =
                rule::groups(&catalog, &request).iter().map(|group| shown(group, &request)).collect();
            assert!(
                expected.iter().any(|group| results.iter().all(|result| result == group)),
                "seed {seed}, round {round}: {request:?}\nreturned {results:?}\nexpected one of {expected:?}\n{catalog}"
            );
            catalog.change(seed % 3 == 0, &mut rng);
        }
    }
}

fn shown(group: &Group, request: &ModelRequest) -> BTreeSet<String> {
    group
        .iter()
        .map(|(instance, weight)| format!("{} x{weight}", instance.port(request.named_port)))
        .collect()
}

fn resolve(agent: &TestAgent, request: &ModelRequest) -> BTreeSet<String> {
    let mut line = vec!["resolve", "web", "--format", "json", "--cluster", request.clusters.name()];
    line.extend(request.tags.iter().flat_map(|tag| ["--tag", tag]));
    line.extend(request.node.iter().flat_map(|node| ["--node", node]));
    line.extend(request.named_port.then_some("--port=http"));
    line.extend(request.only_passing.then_some("--passing"));
    let rows: Vec<Value> = serde_json::from_str(&output_of(agent, &line)).unwrap_or_default();
    rows.iter().map(|row| format!("{} x{}", row["port"], row["weight"])).collect()
}

fn render(agent: &TestAgent, request: &ModelRequest) -> BTreeSet<String> {
    let node = request.node.as_ref().map(|node| format!(", node={node:?}")).unwrap_or_default();
    let call = format!("service('web', tag={:?}, passing={}{node})", request.tags, request.only_passing);
    let template = format!("{{% for i in {call} %}}{{{{ i.port }}}} x{{{{ i.weight }}}},{{% endfor %}}");
    let file = agent.socket().with_file_name("template");
    std::fs::write(&file, template).unwrap();
    let line = ["render", file.to_str().unwrap(), "-", "--once", "--cluster", request.clusters.name()];
    output_of(agent, &line).trim().split_terminator(',').map(str::to_owned).collect()
}

fn output_of(agent: &TestAgent, line: &[&str]) -> String {
    let socket = agent.socket();
    let mut out = Vec::new();
    crate::cli::run(
        [&["shoal"], line, &["--socket", socket.to_str().unwrap()]].concat(),
        &mut out,
        &mut Vec::new(),
    );
    String::from_utf8(out).unwrap()
}
