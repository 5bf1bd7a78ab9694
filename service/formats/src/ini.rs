//! Reads INI files as Python's `configparser` does, without interpolation. Each section becomes a folder.

use crate::limits::Budget;
use crate::{Assignment, InputError};

/// Returns the name in a section header.
fn section(line: &str) -> Option<&str> {
    let (name, rest) = line.trim().strip_prefix('[')?.split_once(']')?;
    (rest.is_empty() || rest.trim_start().starts_with([';', '#'])).then(|| name.trim())
}

pub(crate) fn parse(
    text: &str,
    mut budget: Budget,
    notices: &mut Vec<String>,
) -> Result<Vec<Assignment>, InputError> {
    // The indentation of the last name, while its value can continue.
    let mut pairs = Vec::<Assignment>::new();
    let mut folder = String::new();
    let mut open = None;
    for (line, whole) in (1..).zip(text.lines()) {
        let text = whole.trim();
        let indent = whole.len() - whole.trim_start().len();
        if text.starts_with([';', '#']) || (text.is_empty() && open.is_none()) {
            continue;
        } else if let Some(last) =
            pairs.last_mut().filter(|_| open.is_some_and(|open| text.is_empty() || open < indent))
        {
            last.value.extend(["\n", text]);
        } else if let Some(name) = section(text) {
            notices.extend(
                (name == "DEFAULT")
                    .then(|| format!("line {line}: the other sections do not inherit from DEFAULT")),
            );
            folder = format!("{name}/");
            open = None;
        } else {
            let bare = (!text.contains([' ', '['])).then_some((text, ""));
            let (name, value) = text
                .split_once(['=', ':'])
                .or(bare)
                .ok_or_else(|| InputError::at(line, "invalid INI: expected [section] or name = value"))?;
            if value.trim().starts_with(['"', '\''])
                || [" ;", " #", "\t;", "\t#", "%(", "${"].iter().any(|mark| value.contains(mark))
            {
                notices.push(format!("line {line}: quotes, comments and references stay part of the value"));
            }
            let name = format!("{folder}{}", name.trim());
            budget.spend_on_key(&name)?;
            pairs.push(Assignment { line, name, value: value.trim().to_owned() });
            open = Some(indent);
        }
    }
    pairs.iter_mut().for_each(|pair| pair.value.truncate(pair.value.trim_end().len()));
    Ok(pairs)
}
