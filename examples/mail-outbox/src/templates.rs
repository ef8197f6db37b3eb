//! Loads the templates and renders a job into a message.
//!
//! A template is a folder with `subject.txt`, `body.txt` and optionally `body.html`.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use lettre::Message;
use lettre::message::{MultiPart, SinglePart};
use minijinja::value::Serde;
use minijinja::{Environment, Template, UndefinedBehavior};

use crate::Result;
use crate::failure::Failure;
use crate::job::MailRequested;

const SUBJECT: &str = "subject.txt";
const TEXT: &str = "body.txt";
const HTML: &str = "body.html";

/// The compiled templates. Printing an undefined or null value is an error, and values in `body.html` are HTML-escaped.
#[derive(Debug)]
pub struct Templates(Environment<'static>);

impl Templates {
    /// Compiles every template in `folder`.
    ///
    /// # Errors
    /// Fails if a file is missing, cannot be read or has a syntax error.
    pub fn load(folder: &Path) -> Result<Self> {
        let mut templates = Self(Environment::new());
        templates
            .0
            .set_undefined_behavior(UndefinedBehavior::Strict);
        templates.0.set_formatter(|out, state, value| {
            if value.is_none() {
                return Err(minijinja::ErrorKind::UndefinedError.into());
            }
            minijinja::escape_formatter(out, state, value)
        });
        let entries: fs::ReadDir = fs::read_dir(folder).map_err(|error| {
            format!(
                "cannot read the template folder `{}` ({error}): set `--templates` to a folder \
                 with one subfolder per template",
                folder.display()
            )
        })?;
        for entry in entries {
            let entry: fs::DirEntry = entry?;
            let name: String = entry.file_name().to_string_lossy().into_owned();
            if entry.path().is_dir() && !name.starts_with('.') {
                for file in [SUBJECT, TEXT, HTML] {
                    templates.add(&entry.path().join(file), format!("{name}/{file}"))?;
                }
            }
        }
        if templates.0.templates().next().is_none() {
            let shown = folder.display();
            return Err(format!("`{shown}` has no templates: set `--templates` to a folder with one subfolder per template").into());
        }
        Ok(templates)
    }

    fn add(&mut self, path: &Path, name: String) -> Result {
        let shown = path.display();
        // Some editors start a file with a byte order mark.
        match fs::read_to_string(path).map(|text| text.trim_start_matches('\u{feff}').to_owned()) {
            Ok(source) => self.0.add_template_owned(name, source).map_err(|error| {
                format!("the template `{shown}` is malformed: fix the {error}").into()
            }),
            Err(error) if error.kind() == ErrorKind::NotFound && path.ends_with(HTML) => Ok(()),
            Err(error) => Err(format!(
                "cannot read `{shown}` ({error}): every template needs `{SUBJECT}` and `{TEXT}` in UTF-8"
            )
            .into()),
        }
    }

    /// Renders a job's mail. `unique_id` becomes the first part of the `Message-ID` header.
    ///
    /// # Errors
    /// Fails with the code `ADDRESS` or `TEMPLATE`.
    pub fn compose(&self, mail: &MailRequested, unique_id: &str) -> Result<Message, Failure> {
        let (from, to) = mail.mailboxes()?;
        let (Some(subject), Some(text)) = (self.render(mail, SUBJECT)?, self.render(mail, TEXT)?)
        else {
            let name: &str = &mail.template;
            return Err(Failure::new(
                "TEMPLATE",
                format!(
                    "there is no template `{name}`: check the name, \
                     or add `{name}/{SUBJECT}` and `{name}/{TEXT}` to the template folder"
                ),
            ));
        };
        let domain: &str = Some(from.email.domain())
            .filter(|domain| domain.is_ascii())
            .unwrap_or("mail-outbox.invalid");
        let builder = Message::builder()
            .message_id(Some(format!("<{unique_id}@{domain}>")))
            .from(from)
            .to(to)
            // A line break from the context must not start another header.
            .subject(subject.replace(char::is_control, " ").trim());
        match self.render(mail, HTML)? {
            Some(html) => builder.multipart(MultiPart::alternative_plain_html(text, html)),
            None => builder.singlepart(SinglePart::plain(text)),
        }
        .map_err(|error| {
            Failure::new(
                "ADDRESS",
                format!(
                    "the addresses do not form a valid mail ({error}): simplify their display names"
                ),
            )
        })
    }

    /// Renders one file of the job's template, if that file exists.
    fn render(&self, mail: &MailRequested, file: &str) -> Result<Option<String>, Failure> {
        let Ok(template) = self.0.get_template(&format!("{}/{file}", mail.template)) else {
            return Ok(None);
        };
        match template.render(Serde(&mail.context)) {
            // SMTP servers disagree about whether a lone carriage return ends a line, or even the message.
            Ok(text) => Ok(Some(text.replace("\r\n", "\n").replace('\r', "\n"))),
            Err(error) => Err(self.render_failure(&template, mail, &error)),
        }
    }

    /// Describes a render error without its detail text, which may quote a secret from the context.
    fn render_failure(
        &self,
        template: &Template<'_, '_>,
        mail: &MailRequested,
        error: &minijinja::Error,
    ) -> Failure {
        let mut missing: Vec<String> = template.undeclared_variables(false).into_iter().collect();
        missing.retain(|name| {
            mail.context
                .get(name)
                .is_none_or(serde_json::Value::is_null)
                && self.0.globals().all(|(global, _)| global != name)
        });
        missing.sort();
        let fix: String = if missing.is_empty() {
            "fix the template or the job's context".to_owned()
        } else {
            format!("add `{}` to the job's context", missing.join("`, `"))
        };
        let (name, line): (&str, usize) = (template.name(), error.line().unwrap_or(1));
        Failure::new(
            "TEMPLATE",
            format!(
                "cannot render line {line} of `{name}` ({}): {fix}",
                error.kind()
            ),
        )
    }
}
