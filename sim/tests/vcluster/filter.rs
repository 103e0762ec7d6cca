//! Which hosts the filters of a cluster's nodes admit.

use crate::site::{Site, request};
use crate::state::{Content, host_name};
use crate::story::{FIRST, SECOND, SPARE};
use serde_json::{Value, json};

/// Starts a cluster while the spare host is off, and returns the file of its coordinator.
async fn started_without_the_spare(mut site: Site) -> Value {
    site.world.lock().power_off(SPARE);
    site.world.lock().hosts[SPARE].is_unlisted = true;
    site.start(FIRST, request("b", 2, 1)).await;
    assert!(site.reach("b", None, &|site| site.runs("b")).await);
    let state = site.world.lock();
    let file = state.hosts[FIRST].files.iter().find(|(path, _)| path.ends_with("/b.json"));
    let Some(Content::Bytes(bytes)) = file.map(|(_, file)| &file.content) else { panic!("no file") };
    serde_json::from_slice(bytes).expect("JSON")
}

#[tokio::test(start_paused = true)]
async fn a_host_that_is_off_is_admitted_with_its_last_address() {
    let mut site = Site::new(1).await;
    site.start(FIRST, request("a", 1, 1)).await;
    assert!(site.reach("a", None, &|site| site.runs("a")).await);
    let file = started_without_the_spare(site).await;
    assert_eq!(file["logins"], json!(["10.77.0.2", "10.77.0.3", "10.77.0.1"]), "{file}");
    assert_eq!(file["reached_from"], Value::Null);
}

#[tokio::test(start_paused = true)]
async fn a_host_without_a_known_address_is_not_taken_to_reach_the_nodes() {
    let file = started_without_the_spare(Site::new(1).await).await;
    assert_eq!(file["reached_from"], json!([FIRST, SECOND].map(host_name)), "{file}");
}
