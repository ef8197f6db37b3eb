//! The commands that query and change a store. They print the results of `relaybus::admin`.
//!
//! `arguments` parses the command line, `store` opens the store, and `questions` and `actions` run the commands.
//! `tables` and `views` format the results as `text`, which `output` and `top` display.

mod actions;
mod arguments;
mod output;
mod progress;
mod queries;
mod recurring;
mod save;
mod scans;
mod selection;
mod store;
mod subscriptions;
mod suggestions;
mod tables;
mod text;
mod timeline;
mod timers;
mod top;
mod views;
mod warnings;
mod web;

pub(crate) use arguments::{Command, Options};

use crate::outcome::{Failure, Outcome};
use arguments::DeadCommand;
use output::Output;

const MISPLACED_SELECTION: &str =
    "a handler or an option before the subcommand would be ignored: put it after the subcommand";

pub(crate) fn run(command: Command, options: &Options) -> Result<Outcome, Failure> {
    // A warning would overwrite the screen of `top`.
    if !matches!(command, Command::Top { .. }) {
        warnings::print();
    }
    suggestions::remember(options);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()?;
    let outcome = runtime.block_on(carry_out(command, options));
    // Do not wait for blocking tasks, because a pending DNS lookup would delay the exit.
    runtime.shutdown_background();
    outcome.map_err(|failure| suggestions::in_prose(&store::describe(&failure)).into())
}

async fn carry_out(command: Command, options: &Options) -> Result<Outcome, Failure> {
    let out = &Output::new(options.json);
    let open = async || store::admin(options).await;
    match command {
        Command::Question(question) => return queries::ask(&open().await?, question, out).await,
        Command::Action(command) => return actions::run(&open().await?, command, out).await,
        Command::Dead { command, listing } => match command {
            None => queries::dead(&open().await?, listing, out).await?,
            Some(_)
                if listing.handler.is_some()
                    || listing.limit.is_some()
                    || listing.message.is_some() =>
            {
                return Err(MISPLACED_SELECTION.into());
            }
            Some(DeadCommand::List(listing)) => queries::dead(&open().await?, listing, out).await?,
            Some(DeadCommand::Save {
                selection,
                unhidden,
            }) => {
                let admin = open().await?;
                let admin = if unhidden {
                    admin.hide_nothing()
                } else {
                    admin
                };
                save::run(
                    &admin,
                    selection::dead_letters(&admin, selection).await?,
                    unhidden,
                    out,
                )
                .await?;
            }
            Some(DeadCommand::Action(command)) => {
                return actions::on_dead(&open().await?, command, out).await;
            }
        },
        Command::Timers {
            command,
            limit,
            after,
        } => match command {
            None => timers::list(options, after.as_deref(), limit, out).await?,
            Some(command) => return actions::on_timer(&open().await?, command, out).await,
        },
        Command::Actions {
            command,
            before,
            limit,
        } => match command {
            None => queries::actions(&open().await?, before, limit, out).await?,
            Some(command) => return actions::on_begun(&open().await?, &command, out).await,
        },
        Command::Top { read_only } => top::run(store::capped(open().await?, read_only)).await?,
        Command::Web(arguments) => web::serve(arguments, options, out).await?,
        Command::Setup { print: true, .. } => out.write(&store::schema(options)?)?,
        Command::Setup {
            print_steps: true, ..
        } => out.write(&store::upgrade_steps(options)?)?,
        Command::Setup { .. } => store::set_up(options, out).await?,
    }
    Ok(Outcome::Clean)
}
