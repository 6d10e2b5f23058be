//! `rookery apikey …`

use api::keys::{ApiKeyInfo, ApiKeyPage, ApiKeyRequest, NewApiKey};

use super::args::{ApiKeyCommand, Format};
use super::client::{Api, escape};
use super::exit::Failure;
use super::{out, units};

const PATH: &str = "/api/v1/apikeys";
/// Keys per request.
const PAGE: usize = 1_000;

pub async fn run(command: ApiKeyCommand, format: Format) -> Result<(), Failure> {
    match command {
        ApiKeyCommand::Ls(api) => {
            let keys = list(&Api::new(api.api)).await?;
            out::show(format, &keys, |keys| table(keys))
        }
        ApiKeyCommand::Add { api, name, role, topic, r#for } => {
            let for_s = r#for.map(|time| time.as_secs().max(1));
            let tenant = api.api.tenant.as_ref().map(ToString::to_string);
            let request = ApiKeyRequest { name, role, topic, tenant, for_s };
            let made: NewApiKey = Api::new(api.api).post(PATH, &request).await?;
            let tenant =
                made.key.tenant.as_ref().map(|name| format!(" in the tenant {name}")).unwrap_or_default();
            out::say(&format!(
                "added API key {} with role {role}{tenant}; it will not be shown again:",
                made.key.name
            ));
            out::show(format, &made, |made| format!("{}\n", made.secret))
        }
        ApiKeyCommand::Rm { api, name } => {
            Api::new(api.api).delete::<()>(&format!("{PATH}/{}", escape(&name))).await?;
            out::say(&format!("removed the API key {}", out::printable(&name)));
            out::done(format, &out::Removed { removed: name })
        }
    }
}

async fn list(api: &Api) -> Result<Vec<ApiKeyInfo>, Failure> {
    let mut keys = Vec::new();
    let mut cursor = String::new();
    loop {
        let page: ApiKeyPage = api.get(&format!("{PATH}?limit={PAGE}{cursor}")).await?;
        keys.extend(page.keys);
        let Some(next) = page.next else { return Ok(keys) };
        cursor = format!("&cursor={}", escape(&next));
    }
}

fn table(keys: &[ApiKeyInfo]) -> String {
    let rows = keys.iter().map(|key| {
        let ends = match key.ends_in_s {
            None => "never".to_owned(),
            Some(0) => "expired".to_owned(),
            Some(seconds) => units::remaining(seconds),
        };
        let [topic, tenant] = [&key.topic, &key.tenant].map(|text| text.clone().unwrap_or_default());
        [key.name.clone(), key.role.to_string(), ends, topic, tenant]
    });
    out::table(["NAME", "ROLE", "ENDS", "TOPIC", "TENANT"], rows)
}
