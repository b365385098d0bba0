"""Sends mail through an HTTP API. Its settings are in vnode.toml."""

import json

from vnode import Error, config, effects, log


class Mailer:
    def __init__(self) -> None:
        app_url, api_url = config.get("APP_URL"), config.get("MAIL_URL")
        if not app_url or not api_url:
            raise Error("this site is not set up to send mail", code="NOMAIL")
        self.app_url = app_url
        """Where links point. It is a setting, because a client can forge a request's headers."""
        self._api_url = api_url

    def send(self, to: str, subject: str, text: str) -> None:
        """The host sends the mail once the running command has committed, and retries failures."""
        if self._api_url == "log":
            log.info(f"mail to {to}: {text}")
            return
        mail = {"from": config.get("MAIL_FROM"), "to": to, "subject": subject, "text": text}
        effects.call_http(
            "POST",
            self._api_url,
            headers={
                "authorization": effects.Secret("MAIL_KEY", "Bearer "),
                "content-type": "application/json",
            },
            body=json.dumps(mail),
        )
