//! `trimtabctl advice`.

use crate::exit::Failure;
use crate::output::Output;
use serde_json::json;
use trimtab_client::Client;

/// Prints recommended changes to a guest's XML.
pub(crate) async fn show(client: &Client, output: &Output, guest: &str) -> Result<(), Failure> {
    let advice = client.read(client.manager().advice(guest)).await?;
    let json: Vec<_> = advice.iter().map(|(reason, xml)| json!({ "reason": reason, "xml": xml })).collect();
    output.print(&json, |_| {
        if advice.is_empty() {
            return "Nothing that a restart would change.".to_owned();
        }
        let lines = |xml: &str| xml.lines().map(|line| format!("  {line}\n")).collect::<String>();
        let parts: Vec<String> =
            advice.iter().map(|(reason, xml)| format!("{reason}\n{}", lines(xml))).collect();
        format!("{}\nPut these lines in the place of the old ones with 'virsh edit {guest}'; they hold from the guest's next start.", parts.join("\n"))
    })
}
