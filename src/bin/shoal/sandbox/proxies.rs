//! Keeps requests to a sandbox's hosts away from the machine's HTTP proxy, which cannot reach them.

use super::directory::SandboxDescription;

const VARIABLES: [&str; 2] = ["no_proxy", "NO_PROXY"];

/// The values of both variables for a process that this one starts. Programs disagree on which of the two wins.
pub(super) fn exceptions(sandbox: &SandboxDescription) -> [(&'static str, String); 2] {
    // Few programs understand ranges, so every address is listed.
    let mut names = vec!["localhost".to_owned(), "127.0.0.1".to_owned()];
    for host in &sandbox.hosts {
        names.extend([host.ip.to_string(), host.http.ip().to_string()]);
    }
    if sandbox.isolated {
        names.push(".consul".to_owned());
        names.extend(sandbox.hosts.iter().map(|host| host.name.clone()));
    }
    let read = |variable: &str| {
        let value = std::env::var_os(variable).filter(|value| !value.is_empty())?;
        Some(value.to_string_lossy().into_owned())
    };
    VARIABLES.map(|variable| {
        let inherited = read(variable).or_else(|| VARIABLES.into_iter().find_map(read));
        (variable, extend(&inherited.unwrap_or_default(), &names))
    })
}

fn extend(list: &str, names: &[String]) -> String {
    // An asterisk means "everything" only on its own.
    if list.trim() == "*" {
        return list.to_owned();
    }
    let mut items: Vec<&str> = list.split(',').filter(|item| !item.is_empty()).collect();
    for name in names {
        if !items.contains(&name.as_str()) {
            items.push(name);
        }
    }
    items.join(",")
}
