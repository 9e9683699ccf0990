//! Reads of a linked cluster through a real gateway.

use crate::support::{self, PATIENCE, Place};
use std::fs;

#[test]
fn reload_asks_for_a_restart_while_the_gateway_tag_differs_from_that_at_the_start() {
    let place = Place::new();
    let file = place.path("link.toml");
    let write = |tags: &str| {
        let link = "[[link]]\ncluster = 'eu'\nspeakers = 'gateway=yes'";
        fs::write(&file, format!("allow_plaintext = true\ntag = {{ {tags} }}\n{link}")).expect("is written");
    };
    write("");
    let agent = place.start("near", &["--config", &file.display().to_string()]);
    for (tags, needs_restart) in
        [("rack = 'a'", false), ("gateway = 'yes'", true), ("gateway = 'yes'", true), ("", false)]
    {
        write(tags);
        let ended =
            support::shoal().arg("reload").env("SHOAL_SOCKET", agent.socket()).output().expect("runs");
        let said = String::from_utf8_lossy(&ended.stderr);
        assert_eq!(said.contains("need a restart of the agent: tag"), needs_restart, "{tags}: {said}");
    }
}

#[test]
fn host_without_a_running_gateway_returns_an_error_and_does_not_deny_the_link() {
    let place = Place::new();
    let file = place.path("link.toml");
    fs::write(&file, "allow_plaintext = true\n[[link]]\ncluster = 'eu'\nspeakers = 'gateway=yes'")
        .expect("is written");
    let agent = place.start("near", &["--config", &file.display().to_string()]);
    agent.get_until("/v1/catalog/datacenters", |names| names[1] == "eu");
    let [linked, unknown] = ["eu", "asia"].map(|name| agent.get(&format!("/v1/health/service/db?dc={name}")));
    assert!(linked.status >= 500 && linked.body != unknown.body.replace("asia", "eu"), "{linked:?}");
}

#[test]
fn render_waits_for_a_link_that_a_joining_agent_does_not_know_yet() {
    let [eu, gateway, new] = [(); 3].map(|()| Place::new());
    let start = |place: &Place, node: &str, own: &str, link: String| {
        let file = place.path("link.toml");
        fs::write(&file, format!("allow_plaintext = true\n[[link]]\nexport = ['db']\n{link}"))
            .expect("is written");
        place.start(node, &["--cluster", own, "--config", &file.display().to_string()])
    };
    let far = start(&eu, "far", "eu", "cluster = 'us'".to_owned());
    assert_eq!(far.put("/v1/agent/service/register", r#"{"Name": "db"}"#).status, 200);
    // The new agent joins only when the test says so.
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").expect("binds");
    let silent = silent.local_addr().expect("is bound").to_string();
    let agent = new.start("new", &["--cluster", "us", "--join", &silent]);
    let command = |args: &[&str]| {
        let mut command = support::shoal();
        command.args(args).args(["--cluster", "eu"]).env("SHOAL_SOCKET", agent.socket());
        command
    };
    let (template, out, log) = (new.path("in"), new.path("out"), new.path("render.log"));
    fs::write(&template, "{{ service('db')[0].node }}").expect("is written");
    let mut render = command(&["render", &format!("{}:{}", template.display(), out.display())]);
    let mut render = render.stderr(fs::File::create(&log).expect("is created")).spawn().expect("starts");
    let resolved = command(&["resolve", "db"]).output().expect("runs");

    let near = start(&gateway, "near", "us", format!("cluster = 'eu'\njoin = [{:?}]", far.gossip()));
    let joined = agent.put(&format!("/v1/agent/join/{}", near.gossip()), "");
    let mut is_over = || out.exists() || render.try_wait().is_ok_and(|status| status.is_some());
    support::poll(PATIENCE, || is_over().then_some(()));
    render.kill().ok();
    render.wait().expect("ends");
    assert_eq!(joined.status, 200);
    assert_eq!(fs::read_to_string(&out).ok().as_deref(), Some("far"), "{:?}", fs::read_to_string(&log));
    let said = String::from_utf8_lossy(&resolved.stderr);
    assert!(said.contains("still joining"), "{said}");
}

#[test]
fn prepared_queries_and_health_come_from_the_cluster_that_the_request_names() {
    let (us, eu) = (Place::new(), Place::new());
    let start = |place: &Place, own: &str, link: String| {
        let (file, query) =
            (place.path("link.toml"), "[[query]]\nname = 'main'\nservice = 'db'\ntags = ['main']");
        fs::write(&file, format!("allow_plaintext = true\n{query}\n[[link]]\nexport = ['db']\n{link}"))
            .expect("is written");
        let agent = place.start(own, &["--cluster", own, "--config", &file.display().to_string()]);
        for tag in ["main", "other"] {
            let instance = format!(r#"{{"Name": "db", "ID": "{own}-{tag}", "Tags": ["{tag}"]}}"#);
            assert_eq!(agent.put("/v1/agent/service/register", &instance).status, 200);
        }
        agent
    };
    let far = start(&eu, "eu", "cluster = 'us'".to_owned());
    let near = start(&us, "us", format!("cluster = 'eu'\njoin = [{:?}]", far.gossip()));
    support::poll(PATIENCE, || (near.get("/v1/health/service/db?dc=eu").status == 200).then_some(()));
    for cluster in ["eu", "us"] {
        let answer = near.get(&format!("/v1/query/main/execute?dc={cluster}")).json();
        let ids: Vec<_> =
            answer["Nodes"].as_array().expect("a list").iter().map(|it| &it["Service"]["ID"]).collect();
        assert_eq!(ids, [&format!("{cluster}-main")]);
        assert_eq!(answer["Datacenter"], cluster);
    }
    assert_eq!(near.get("/v1/query/main/execute?dc=asia").status, 500);

    near.put("/v1/agent/maintenance?enable=true", "");
    for (cluster, health) in [("eu", "healthy"), ("us", "unavailable")] {
        let mut command = support::shoal();
        command.args(["services", "--format=json", "--cluster", cluster]).env("SHOAL_SOCKET", near.socket());
        let rows: serde_json::Value =
            serde_json::from_slice(&command.output().expect("runs").stdout).expect("JSON");
        assert_eq!(rows[0]["health"], health, "{cluster}");
    }
}

#[test]
fn template_follows_the_cluster_that_it_names_and_an_unknown_one_holds_up_no_other() {
    let (us, eu) = (Place::new(), Place::new());
    let start = |place: &Place, own: &str, link: String| {
        let file = place.path("link.toml");
        fs::write(&file, format!("allow_plaintext = true\n[[link]]\nexport = ['db']\n{link}"))
            .expect("is written");
        place.start(own, &["--cluster", own, "--config", &file.display().to_string()])
    };
    let far = start(&eu, "eu", "cluster = 'us'".to_owned());
    let near = start(&us, "us", format!("cluster = 'eu'\njoin = [{:?}]", far.gossip()));
    let mut render = support::shoal();
    render.arg("render").env("SHOAL_SOCKET", near.socket()).stderr(std::process::Stdio::null());
    for (cluster, arguments) in [("asia", "'db', cluster='asia'"), ("eu", "'main.db@eu'")] {
        let template = us.path(&format!("{cluster}.j2"));
        fs::write(&template, format!("{{{{ service({arguments})|map(attribute='id')|join }}}}"))
            .expect("is written");
        render.arg(format!("{}:{}", template.display(), us.path(cluster).display()));
    }
    let _render = support::terminal::Running::own(render.spawn().expect("starts"));
    for (id, tag, rendered) in [("a", "main", "a"), ("b", "other", "a"), ("c", "main", "ac")] {
        let instance = format!(r#"{{"Name": "db", "ID": "{id}", "Tags": ["{tag}"]}}"#);
        assert_eq!(far.put("/v1/agent/service/register", &instance).status, 200);
        let is_rendered = || (fs::read_to_string(us.path("eu")).ok()? == rendered).then_some(());
        assert!(support::poll(PATIENCE, is_rendered).is_some(), "{:?}", fs::read_to_string(us.path("eu")));
    }
    assert!(!us.path("asia").exists());
}
