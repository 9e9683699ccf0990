use super::super::table::{InstanceSelection, TemplateInstance, TemplateService};
use super::*;

fn row(node: &str, health: &str, tags: &[&str]) -> TemplateInstance {
    TemplateInstance {
        service: "web".to_owned(),
        id: format!("{node}-web"),
        node: node.to_owned(),
        address: "10.0.0.1".to_owned(),
        port: 80,
        endpoint: "10.0.0.1:80".to_owned(),
        tags: tags.iter().map(|&tag| tag.to_owned()).collect(),
        weight: 1,
        health: health.to_owned(),
        ..TemplateInstance::default()
    }
}

fn instances() -> Vec<TemplateInstance> {
    vec![row("n1", "passing", &["v1"]), row("n2", "warning", &["v1", "edge"]), row("n3", "critical", &["v2"])]
}

fn render_rows(
    format: EscapeFormat,
    name: &str,
    source: &str,
    rows: Vec<TemplateInstance>,
) -> (WorkerReply, Option<String>) {
    let mut renderer = Renderer::new(RenderJob { name: name.to_owned(), source: source.to_owned(), format });
    let services = vec![TemplateService { name: "web".to_owned(), tags: Vec::new() }];
    let answers = vec![
        (
            TemplateTopic::Service("web".to_owned(), InstanceSelection::default()),
            TemplateData::Instances(rows, None),
        ),
        (TemplateTopic::Services, TemplateData::Services(services)),
    ];
    renderer.add_answers(&serde_json::to_vec(&answers).expect("is JSON")).expect("are answers");
    renderer.render()
}

/// Renders `source` with instances of which the first has `value` as its metadata pair `m`.
fn render_value(format: EscapeFormat, source: &str, value: &str) -> String {
    let mut rows = instances();
    rows[0].meta.insert("m".to_owned(), value.to_owned());
    match render_rows(format, "t", source, rows) {
        (_, Some(text)) => text,
        (reply, None) => panic!("{source}: {:?}", reply.outcome),
    }
}

fn render(name: &str, source: &str) -> Result<String, String> {
    match render_rows(EscapeFormat::Plain, name, source, instances()) {
        (_, Some(text)) => Ok(text),
        (WorkerReply { outcome: WorkerOutcome::Failed(problem), .. }, None) => Err(problem),
        (reply, None) => panic!("{:?}", reply.outcome),
    }
}

#[test]
fn lists_unusable_instances_only_on_request() {
    for (call, want) in
        [("service('web')", "n1 n2"), ("service('WEB')", "n1 n2"), ("service('web', all=true)", "n1 n2 n3")]
    {
        let source = format!("{{{{ {call}|map(attribute='node')|join(' ') }}}}");
        assert_eq!(render("t", &source).as_deref(), Ok(want), "{call}");
    }
}

#[test]
fn agent_selects_instances_by_health_tag_and_node() {
    let source = "{{ service('web', passing=true, tag=['v1', 'edge'], node='N2')|length }}";
    let (reply, _) = render_rows(EscapeFormat::Plain, "t", source, instances());
    let selection = InstanceSelection {
        tags: vec!["v1".into(), "edge".into()],
        node: Some("N2".into()),
        passing: true,
        ..InstanceSelection::default()
    };
    assert!(
        reply.asked.iter().eq(&[TemplateTopic::Service("web".to_owned(), selection)]),
        "{:?}",
        reply.asked
    );
}

#[test]
fn reports_questions_without_an_answer() {
    let source = "{% for i in service('Db') %}x{% endfor %}{{ nodes()|length }}";
    let (reply, text) = render_rows(EscapeFormat::Plain, "t", source, instances());
    let WorkerOutcome::Missing(missing) = reply.outcome else { panic!("{text:?}") };
    let wanted =
        [TemplateTopic::Service("db".to_owned(), InstanceSelection::default()), TemplateTopic::Members];
    assert!(missing.iter().eq(&wanted) && reply.asked.iter().eq(&wanted), "{missing:?}");
}

#[test]
fn errors_show_their_source_line() {
    let deep = format!("a\n{{{{ {}1 }}}}", "not ".repeat(20_000));
    for (source, line, part) in [
        ("a\n{% for i in service('web') %}\n{{ i.adress }}\n{% endfor %}", 3, "{{ i.adress }}"),
        ("a\n{% for %}", 2, "syntax error"),
        ("{{ nothing() }}", 1, "unknown function"),
        ("\n\n{{ service('web', tga='x') }}", 3, "tga"),
        ("{% for a in range(100000) %}{% for b in range(100000) %}{% endfor %}{% endfor %}", 1, "fuel"),
        (&deep, 2, "nested more than 10000 levels"),
    ] {
        let error = render("x.tmpl", source).expect_err("fails");
        assert!(error.starts_with(&format!("x.tmpl:{line}: ")) && error.contains(part), "{error:.200}");
    }
}

#[test]
fn rejects_output_above_the_size_limit() {
    let error = render("t", "{{ 'x' * 70000000 }}{{ 'x' * 70000000 }}").expect_err("140 MB");
    assert_eq!(error, "t: its output has more than 128 MiB");
}

#[test]
fn blocks_leave_no_empty_lines_and_plain_values_stay_unchanged() {
    let source = "begin\n  {% for i in service('web') %}\n  <{{ i.node }}>\n  {% endfor %}\nend\n";
    assert_eq!(render("x.html", source).as_deref(), Ok("begin\n  <n1>\n  <n2>\nend\n"));
    let source = "{{ '::1'|host }} {{ '10.0.0.1'|host }} {{ 'a b/c'|word }} {{ env('SHOAL_NONE', 'd') }}";
    assert_eq!(render("t", source).as_deref(), Ok("[::1] 10.0.0.1 a_b_c d"));
    assert_eq!(render("t", "{{ '<a b>'|e }}").as_deref(), Ok("&lt;a b&gt;"));
    let source = "{{ 1 }} {{ 1.5 }} {{ true }} {{ none }} {{ ['a', 2] }} {{ {'a': 'b'}|tojson }}";
    for format in [
        EscapeFormat::Plain,
        EscapeFormat::Haproxy,
        EscapeFormat::Nginx,
        EscapeFormat::Json,
        EscapeFormat::Shell,
    ] {
        let text = render_value(format, source, "");
        assert_eq!(text, "1 1.5 True None ['a', 2] {\"a\": \"b\"}", "{format:?}");
    }
}

/// `v` is registered text, and everything else belongs to the template. HAProxy's format writes `a "b"` as
/// `a\ \"b\"`.
#[test]
fn escapes_registered_text_but_not_template_text() {
    let escaped = r#"a\ \"b\""#;
    for (source, wanted) in [
        ("{{ v }}", escaped.to_owned()),
        ("{{ 'x \"y\" #' }}", "x \"y\" #".to_owned()),
        ("{{ 'x y' if v }}", "x y".to_owned()),
        ("{{ none|default('x y') ~ '' }}{{ i.meta.none|default('x y') }}", "Nonex y".to_owned()),
        ("{% set x = 'x y' %}{{ x }}", "x y".to_owned()),
        ("{{ 'x y ' ~ v }}{{ v ~ ' y' }}", format!("x y {escaped}{escaped} y")),
        ("{{ 'x ' + v }}", format!("x {escaped}")),
        ("{{ [v, 'c d', v]|join(' | ') }}", format!("{escaped} | c d | {escaped}")),
        ("{{ [v, 'c']|join(d=', ') }}", format!("{escaped}, c")),
        ("{{ [v, 'c']|join('-') }}", format!("{escaped}-c")),
        ("{{ '%s x %d %5s'|format(v, 5, 'ab') }}", format!("{escaped} x 5    ab")),
        ("{{ v|replace('b', ' c ') }}", r#"a\ \" c \""#.to_owned()),
        ("{{ v|replace(' ', '_')|replace('\"', '') }}", "a_b".to_owned()),
        ("{{ v|replace(' ', '  ')|replace('\"', '') }}", "a  b".to_owned()),
        ("{{ v|upper }}", r#"A\ \"B\""#.to_owned()),
        ("{{ (v ~ ' x')|title }}", r#"A\ \"b\" X"#.to_owned()),
        ("{{ (v ~ ' x')|word }} {{ v|ident }}", "a__b__x a--20--22b--22".to_owned()),
        ("{{ v|split(' ')|first }}", "a".to_owned()),
        ("{% macro m(x) %}\"\" # {{ x }}{% endmacro %}{{ m(v) }}{{ m(v)|indent(2, true) }}", {
            let once = format!("\"\" # {}", "a \"b\"");
            format!("{once}  {once}")
        }),
        ("{% set x %}s {{ v }}{% endset %}{{ x }}", format!("s {escaped}")),
        ("{{ v|safe }}{{ (v ~ ' x')|safe }}", "a \"b\"a \"b\" x".to_owned()),
        ("{% autoescape false %}{{ v }}{% endautoescape %}", "a \"b\"".to_owned()),
        ("{{ v == 'a \"b\"' and ' ' in v and v is startingwith('a ') }}", "True".to_owned()),
        ("{{ i.meta['m'] == v and {'a b': 1}['a b'] == 1 }}", "True".to_owned()),
        ("\"{{ v }}\" '{{ v }}'", r#""a \"b\"" 'a "b"'"#.to_owned()),
        ("{{ [v] }}", r#"['a "b"']"#.to_owned()),
        ("{{ v|tojson }}", r#""a \"b\"""#.to_owned()),
    ] {
        let source = format!("{{% set i = service('web')[0] %}}{{% set v = i.meta.m %}}{source}");
        assert_eq!(render_value(EscapeFormat::Haproxy, &source, "a \"b\""), wanted, "{source}");
    }
}

#[test]
fn json_accepts_values_in_quotes_and_from_tojson() {
    let source = "{% set i = service('web')[0] %}{\"a\": \"{{ i.meta.m }}\", \"b\": {{ i.meta.m|tojson }}, \
        \"c\": {{ i.port }}, \"d\": {{ i.meta|tojson }}, \"e\": {{ i.tags|tojson }}}";
    for value in ["x", "\"}, \"admin\": true, {\"", "a\nb\\", "\u{10FF22}é"] {
        let text = render_value(EscapeFormat::Json, source, value);
        let read: serde_json::Value = serde_json::from_str(&text).expect("is JSON");
        // Registered text cannot contain the marks of this module; they are replaced.
        let value = value.replace('\u{10FF22}', "\u{FFFD}");
        let wanted = serde_json::json!({"a": value, "b": value, "c": 80, "d": {"m": value}, "e": ["v1"]});
        assert_eq!(read, wanted, "{text}");
    }
}

#[test]
fn leaves_out_only_instances_the_format_cannot_write() {
    let mut rows = instances();
    rows[0].meta.insert("m".to_owned(), "$host".to_owned());
    rows[1].meta.insert("m".to_owned(), "b".to_owned());
    rows[1].meta.insert("price".to_owned(), "$5".to_owned());
    let source =
        "{% for i in service('web') %}\nreturn 200 {{ i.meta.m }}; # {{ i.meta.price|d('') }}\n{% endfor %}";
    let (reply, text) = render_rows(EscapeFormat::Nginx, "t", source, rows);
    assert_eq!(text.as_deref(), Some("return 200 b; # $5\n"));
    let WorkerOutcome::Rendered { left_out } = reply.outcome else { panic!("{:?}", reply.outcome) };
    assert!(left_out.len() == 1 && left_out[0].starts_with("instance \"n1-web\" of \"web\""), "{left_out:?}");
    assert!(left_out[0].contains("nginx cannot write '$'"), "{left_out:?}");
    // The same holds for many such rows, even if the template shows only one at a time.
    let hostile = |n: usize| {
        let mut row = row(&format!("n{n:03}"), "passing", &[]);
        row.meta.insert("m".to_owned(), format!("$x{n}"));
        row
    };
    let rows: Vec<TemplateInstance> = (0..100).map(hostile).chain(instances()).collect();
    let source = "return 200 {{ service('web')[0].meta.m|d('none') }};";
    assert_eq!(render_rows(EscapeFormat::Nginx, "t", source, rows).1.as_deref(), Some("return 200 none;"));
}

#[test]
fn only_spaces_after_a_block_that_is_alone_are_removed() {
    assert_eq!(without_spaces_after_blocks(" {% if a %} \t\r\n{# c #} \n"), " {% if a %}\r\n{# c #}\n");
    for kept in ["a \n", "{% if a %}b{% endif %} \n", "{% raw %}\n{% a %} \n{% endraw %}"] {
        assert_eq!(without_spaces_after_blocks(kept), kept);
    }
}

#[test]
fn syntax_error_names_go_wherever_its_syntax_appears() {
    let has_hint = |source: &str| describe("t", source, Some(1), "syntax error").contains("Go template");
    for action in [
        "{{ $zone := env \"ZONE\" }}",
        "{{/* pool */}}",
        "{{ env \"POOL\" }}",
        "{{- range services }}",
        "{{ .Name }}",
        "{{ len (service \"web\") }}",
    ] {
        assert!(has_hint(&format!("{{{{ ? }}}}\n{action}")), "{action}");
        assert!(!has_hint(&format!("{{{{ ? }}}}\n{{% raw %}}{action}{{% endraw %}}")), "{action}");
    }
    assert!(has_hint("{% for i in all %}{{ .Address }}{% endfor %}"));
    assert!(!has_hint("{{ range(3 }} {{ end_time }} {{ if_name | upper }} {{ a ~ \"b\" }}"));
}

#[test]
fn function_without_parentheses_is_an_error() {
    assert!(render("t", "{{ services }}").unwrap_err().contains("such as services()"));
}
