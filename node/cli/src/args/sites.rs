//! `rookery bridge forget`

use clap::Args;
use clap::builder::NonEmptyStringValueParser;

use super::ApiArgs;

#[derive(Args, Debug)]
pub struct ForgetSiteArgs {
    #[command(flatten)]
    pub api: ApiArgs,
    /// Site name, from `rookery bridge ls`.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub name: String,
    /// The site's user, if several have a site of this name; '' for none.
    #[arg(long)]
    pub user: Option<String>,
    /// Forget it even if it is connected, and discard the messages that are queued for it.
    #[arg(long)]
    pub force: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub yes: bool,
}
