//! `rookery schema …`

pub(super) mod compile;

use api::schemas::{SchemaDetails, SchemaInfo, SchemaList, SchemaRequest};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use state::limits::SCHEMA_BYTES_MAX;

use super::args::{Format, SchemaCommand};
use super::client::{Api, escape};
use super::exit::{Exit, Failure};
use super::{out, units};

const SCHEMAS: &str = "/api/v1/schemas";

pub async fn run(command: SchemaCommand, format: Format) -> Result<(), Failure> {
    match command {
        SchemaCommand::Ls(api) => {
            let SchemaList { schemas } = Api::new(api.api).get(SCHEMAS).await?;
            out::show(format, &schemas, |schemas| {
                out::listing(["SCHEMA", "SIZE", "FLOWS"], schemas.iter().map(row))
            })
        }
        SchemaCommand::Show { api, name } => {
            let schema: SchemaDetails = Api::new(api.api).get(&path(&name)).await?;
            out::show(format, &schema, describe)
        }
        SchemaCommand::Add { api, name, files, include, replace } => {
            let usage = |what| Failure::new(Exit::Usage, what);
            let bytes = compile::descriptor_set(&files, &include).map_err(usage)?;
            if bytes.len() > SCHEMA_BYTES_MAX {
                let size = bytes.len();
                return Err(usage(format!(
                    "the compiled schema has {size} bytes; the limit is {SCHEMA_BYTES_MAX}"
                )));
            }
            let request = SchemaRequest { descriptor_set: STANDARD.encode(bytes) };
            let path = format!("{}?create_only={}", path(&name), !replace);
            let schema: SchemaDetails =
                Api::new(api.api).put(&path, &request).await.map_err(suggest_replace)?;
            out::say(&format!("uploaded the schema {name}; `rookery schema show {name}` lists its messages"));
            out::done(format, &schema)
        }
        SchemaCommand::Rm { api, name } => {
            Api::new(api.api).delete::<()>(&path(&name)).await?;
            out::say(&format!("removed the schema {name}"));
            out::done(format, &out::Removed { removed: name })
        }
    }
}

fn path(name: &str) -> String {
    format!("{SCHEMAS}/{}", escape(name))
}

fn suggest_replace(mut failure: Failure) -> Failure {
    if failure.message.ends_with("already exists") {
        failure.message.push_str(": use --replace to replace it");
    }
    failure
}

fn row(schema: &SchemaInfo) -> [String; 3] {
    let flows = if schema.flows.is_empty() { "-".to_owned() } else { schema.flows.join(", ") };
    [schema.name.clone(), units::size(schema.bytes), flows]
}

fn describe(schema: &SchemaDetails) -> String {
    let mut text = out::fields(["name", "size", "flows"].into_iter().zip(row(&schema.info)));
    for message in &schema.messages {
        text += &format!("\nmessage {} {{\n", out::printable(&message.name));
        for field in &message.fields {
            let line = format!("{} {} = {};", field.kind, field.name, field.number);
            text += &format!("  {}\n", out::printable(&line));
        }
        text += "}\n";
    }
    text
}
