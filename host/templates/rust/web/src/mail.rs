//! Sends mail through an HTTP API. Its settings are in `vnode.toml`.

use guest_sdk::app::prelude::*;
use guest_sdk::effects::Http;
use serde_json::json;

pub struct Mailer {
    /// Where links point. It is a setting, because a client can forge a request's headers.
    pub app_url: String,
    api_url: String,
}

impl Mailer {
    pub fn from_config() -> Result<Mailer> {
        match (config::get("APP_URL")?, config::get("MAIL_URL")?) {
            (Some(app_url), Some(api_url)) => Ok(Mailer { app_url, api_url }),
            _ => Err(Error::new("NOMAIL", "this site is not set up to send mail")),
        }
    }

    /// The host sends the mail once the running command has committed, and retries failures.
    pub fn send(&self, to: &str, subject: &str, text: &str) -> Result<()> {
        if self.api_url == "log" {
            log::info!("mail to {to}: {text}");
            return Ok(());
        }
        let from = config::get("MAIL_FROM")?;
        let mail = json!({ "from": from, "to": to, "subject": subject, "text": text });
        let request = Http::new("POST", &self.api_url)
            .secret_header("authorization", "Bearer ", "MAIL_KEY")
            .header("content-type", "application/json")
            .body(mail.to_string());
        effects::call_http(request)
    }
}
