//! Fills in `{{ factor }}` in commands.

use super::Invalid;
use minijinja::{Environment, UndefinedBehavior};
use serde_json::{Map, Value};

/// The longest placeholder. minijinja recurses once for each operator of an expression.
const MAX_BYTES: usize = 500;

/// Names and values for templates.
pub(crate) type Names = Map<String, Value>;

/// Fills in the placeholders. Other braces are left to the shell.
pub(crate) fn fill(template: &str, names: &Names) -> Result<String, Invalid> {
    let (mut filled, mut rest) = (String::new(), template);
    while let Some((before, after)) = rest.split_once("{{") {
        let (inside, after) = after.split_once("}}").ok_or("a {{ without its }}")?;
        if inside.len() > MAX_BYTES {
            return Err(format!("{{{{ }}}} holds at most {MAX_BYTES} bytes").into());
        }
        filled += before;
        filled += &value(&format!("{{{{{inside}}}}}"), names)?;
        rest = after;
    }
    Ok(filled + rest)
}

/// The value of one placeholder.
fn value(template: &str, names: &Names) -> Result<String, Invalid> {
    let mut environment = Environment::new();
    environment.set_undefined_behavior(UndefinedBehavior::Strict);
    let said = |error: minijinja::Error| {
        Invalid::from(format!("{{{{ }}}}: {}", error.detail().unwrap_or("wrong syntax")))
    };
    let parsed = environment.template_from_str(template).map_err(said)?;
    let mut unknown: Vec<String> = parsed.undeclared_variables(false).into_iter().collect();
    unknown.retain(|name| !names.contains_key(name));
    if let Some(name) = unknown.iter().min() {
        let known: Vec<&str> = names.keys().map(String::as_str).collect();
        return Err(format!("{{{{ {name} }}}} is unknown; there are {}", known.join(", ")).into());
    }
    parsed.render(minijinja::value::Serde(names)).map_err(said)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_filled_or_refused() {
        let names = serde_json::json!({"size": "16m", "n": 4, "arm": "a"});
        let names = names.as_object().unwrap();
        assert_eq!(fill("x {{ size }} {{ n * 2 }}", names).as_deref(), Ok("x 16m 8"));
        let shell = "${#x} {%s} {# #} ${HOME}";
        assert_eq!(
            fill(&format!("{{{{ 'yes' if arm == 'a' }}}} {shell}"), names),
            Ok(format!("yes {shell}"))
        );
        let error = fill("{{ sice }}", names).unwrap_err().to_string();
        assert!(error.contains("{{ sice }} is unknown") && error.contains("size"), "{error}");
        assert!(fill("{{ size", names).is_err());
        let sum = |terms| fill(&format!("{{{{{}}}}}", vec!["n"; terms].join("+")), names);
        assert_eq!(sum(250).as_deref(), Ok("1000"));
        assert!(sum(100_000).unwrap_err().to_string().contains("at most 500 bytes"));
    }
}
