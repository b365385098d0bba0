//! The verified user of a web request.
//!
//! A request between nodes names its caller in one string. That is the name of a cluster's user, or
//! an encoded [`EndUser`], which starts with a line break. No user's name does.

/// The signed-in user of the web listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndUser<'a> {
    /// The token's `iss` claim, without control characters.
    pub issuer: &'a str,
    /// The token's `sub` claim, without control characters.
    pub subject: &'a str,
    /// All claims, as a JSON object.
    pub claims: &'a str,
}

impl<'a> EndUser<'a> {
    /// The user as a request's caller.
    pub fn encode(&self) -> String {
        ["", self.issuer, self.subject, self.claims].join("\n")
    }

    /// The id by which the guest of a service knows the user.
    #[doc(hidden)]
    pub fn id(&self, service: &str) -> String {
        match self.issuer == own_issuer(service) {
            true => self.subject.to_owned(),
            false => format!("{}|{}", self.issuer, self.subject),
        }
    }

    /// Decodes a request's caller. Returns `None` if it is a user of the cluster.
    pub fn decode(caller: &'a str) -> Option<EndUser<'a>> {
        let (issuer, rest) = caller.strip_prefix('\n')?.split_once('\n')?;
        let (subject, claims) = rest.split_once('\n')?;
        Some(EndUser {
            issuer,
            subject,
            claims,
        })
    }
}

/// The part of a request's caller that stays the same when an end user gets a new token.
pub fn identity(caller: &str) -> &str {
    let claims = EndUser::decode(caller).map_or("", |user| user.claims);
    caller.strip_suffix(claims).unwrap_or(caller)
}

/// The issuer and audience of the tokens that a service signs.
pub fn own_issuer(service: &str) -> String {
    format!("vnode:{service}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_end_user_has_a_fixed_encoding_that_no_user_name_has() {
        let caller = "\nvnode:shop\nada\n{\"a\":\n1}";
        let user = EndUser::decode(caller).unwrap();
        assert_eq!((user.issuer, user.subject), ("vnode:shop", "ada"));
        assert_eq!(user.encode(), caller);
        assert_eq!(identity(caller), "\nvnode:shop\nada\n");
        assert_eq!((EndUser::decode("root"), identity("root")), (None, "root"));
    }
}
