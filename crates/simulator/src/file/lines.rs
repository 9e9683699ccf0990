//! Reads `[[lines]]`: the lines between clusters. Clusters with a line are linked with each other.

use super::error::{ScenarioFault, one_of};
use super::nodes::Nodes;
use super::reader::{TableReader, value_fault};
use super::tree::TomlValue;
use crate::{HostId, Line};

/// Through how many hosts of another cluster a host joins a link.
const JOIN_MAX: usize = 3;
const CLUSTERS_WANT: &str = r#"two different clusters, such as ["us", "eu"]"#;

/// Reads every `[[lines]]`, and links the nodes of the clusters at their ends.
pub(super) fn lines(readers: Vec<TableReader<'_>>, nodes: &mut Nodes) -> Result<Vec<Line>, ScenarioFault> {
    let mut lines: Vec<Line> = Vec::new();
    for mut reader in readers {
        let clusters = ends(&mut reader, nodes)?;
        if lines.iter().any(|line| clusters.iter().all(|cluster| line.clusters.contains(cluster))) {
            return Err(reader.fault("clusters", "two clusters that no [[lines]] above connects"));
        }
        lines.push(Line {
            clusters: clusters.clone(),
            latency: reader.duration("latency")?.unwrap_or_default(),
            loss: reader.share("loss")?.unwrap_or_default(),
            bandwidth: reader.whole("bandwidth", 1_000, u64::from(u32::MAX) * 8)?,
        });
        reader.finish()?;
        let [a, b] = clusters;
        link(nodes, &a, &b);
        link(nodes, &b, &a);
    }
    Ok(lines)
}

/// The clusters at the ends of a line.
fn ends(reader: &mut TableReader<'_>, nodes: &Nodes) -> Result<[String; 2], ScenarioFault> {
    let path = reader.path_of("clusters");
    let item = reader.need("clusters", CLUSTERS_WANT)?;
    let wrong = |want: &str| value_fault(&path, item.line, &item.value, want);
    let TomlValue::List(list) = &item.value else { return Err(wrong(CLUSTERS_WANT)) };
    let mut found = Vec::new();
    for item in list {
        let name = item.as_text().ok_or_else(|| wrong(CLUSTERS_WANT))?;
        if !nodes.directory.has_cluster(name) {
            let want = format!("the cluster of some node: {}", one_of(name, nodes.directory.clusters()));
            return Err(value_fault(&path, item.line, &item.value, want));
        }
        found.push(name.to_owned());
    }
    <[String; 2]>::try_from(found).ok().filter(|[a, b]| a != b).ok_or_else(|| wrong(CLUSTERS_WANT))
}

/// Links every node of `cluster` with `other`.
fn link(nodes: &mut Nodes, cluster: &str, other: &str) {
    let contacts: Vec<HostId> = nodes.directory.cluster(other).iter().copied().take(JOIN_MAX).collect();
    for host in nodes.directory.cluster(cluster).to_vec() {
        nodes.specs[host.index()].links.push((other.to_owned(), contacts.clone()));
    }
}
