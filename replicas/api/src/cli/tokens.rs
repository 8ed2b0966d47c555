//! The list of tokens, for core and edge.

use super::{Error, Output, Table, patiently, utc};
use crate::client::Client;
use crate::selectors::AllTokens;

/// Prints all tokens of a server, without their secrets.
///
/// # Errors
/// If the server does not answer, or the output cannot be written.
pub async fn list_tokens(client: &Client, output: Output) -> Result<(), Error> {
    let text = |tokens: &AllTokens| {
        let mut table = Table::new(&["NAME", "MAY", "CREATED", "EXPIRES", "ENROLS"]);
        for token in &tokens.tokens {
            let may = token.words(&token.may);
            let expires = token.expires.map_or_else(|| "never".to_owned(), utc);
            let enrols = match (&token.enrol, token.uses) {
                (Some(_), Some(0)) => "used".to_owned(),
                (Some(names), Some(1)) => names.to_string(),
                (Some(names), Some(uses)) => format!("{names}, {uses} edges"),
                _ => "-".to_owned(),
            };
            table.row([&token.name, &may, &utc(token.created), &expires, &enrols]);
        }
        table.to_string()
    };
    Ok(output.show(&patiently("listing", client.all_tokens()).await?, text)?)
}
