//! `objects`: what one Application of many objects costs its member's agent, and the hub.

use std::{path::Path, time::Instant};

use serde_json::{Map, Value, json};

use super::{
    Row,
    hub::{Hub, SOON, applications, create, everywhere},
    members::{Members, Orders, name},
    rest::NAMESPACE,
};

pub async fn run(directory: &Path, objects: usize) -> anyhow::Result<Row> {
    let hub = Hub::start(directory).await?;
    let tokens = hub.invite(std::iter::once(name(0))).await?;
    let agents = Members::start(directory, &Orders::new(&hub.url, tokens)).await?;
    hub.wait_for_clusters(1).await?;
    hub.make_namespace(NAMESPACE).await?;
    let (hub_before, agents_before, begin) = (hub.usage()?, agents.usage()?, Instant::now());
    create(&hub.client(), &applications(NAMESPACE), &application(objects)).await?;
    hub.wait_for_running(NAMESPACE, 1, SOON).await?;

    let mut row = Map::new();
    row.insert("system".into(), json!("hanse"));
    row.insert("objects".into(), json!(objects));
    row.insert("agent_and_member_cpu_ms".into(), json!(agents.usage()?.cpu_ms - agents_before.cpu_ms));
    row.insert("hub_cpu_ms".into(), json!(hub.usage()?.cpu_ms - hub_before.cpu_ms));
    row.insert("running_ms".into(), json!(u64::try_from(begin.elapsed().as_millis())?));
    Ok(row)
}

fn application(objects: usize) -> Value {
    let object =
        |number| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": format!("many-{number}")}});
    let objects: Vec<Value> = (0..objects).map(object).collect();
    let component = json!({"name": "many", "type": "k8s-objects", "properties": {"objects": objects}});
    json!({
        "apiVersion": "core.oam.dev/v1beta1",
        "kind": "Application",
        "metadata": {"name": "many"},
        "spec": {"components": [component], "policies": everywhere()},
    })
}
