//! Confirmation prompts and the live view on a real terminal of 60 columns. The tests press keys
//! and read the screen.

use crate::incident_drill::{Evening, installed, until};

pub(crate) struct Terminal<'a>(&'a Evening);

impl<'a> Terminal<'a> {
    pub(crate) fn run(evening: &'a Evening, line: &str) -> Self {
        let terminal = Self(evening);
        let line = format!("{line}; echo ended with $?; read");
        terminal.tmux(&[
            "new-session",
            "-d",
            "-x",
            "60",
            "-y",
            "30",
            "bash",
            "-c",
            &line,
        ]);
        terminal
    }

    fn tmux(&self, arguments: &[&str]) -> String {
        let mut command = self.0.command(installed("tmux", "tmux"));
        let output = command
            .args(["-u", "-f", "/dev/null", "-S", "tmux"])
            .args(arguments)
            .output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    }

    /// Presses keys, and returns the screen once it has this text.
    #[track_caller]
    pub(crate) fn press(&self, keys: &[&str], wanted: &str) -> String {
        keys.iter()
            .for_each(|key| drop(self.tmux(&["send-keys", key])));
        until(|| {
            let screen = self.tmux(&["capture-pane", "-p"]);
            if screen.contains(wanted) {
                Ok(screen)
            } else {
                Err(format!("no `{wanted}` in\n{screen}"))
            }
        })
    }
}

impl Drop for Terminal<'_> {
    fn drop(&mut self) {
        self.tmux(&["kill-server"]);
    }
}

/// To confirm a large discard, the user must type the number of dead letters.
#[test]
fn an_admin_action_asks_for_confirmation() {
    let (evening, discard) = (
        Evening::on_sqlite(),
        "relaybus dead discard billing.invoice",
    );
    let terminal = Terminal::run(
        &evening,
        &format!("relaybus pause crm.sync; {discard}; {discard}"),
    );
    terminal.press(&[], "Pause? [y/N]");
    terminal.press(&["y", "Enter"], "Type 120");
    terminal.press(&["y", "Enter"], "not confirmed");
    terminal.press(&["120", "Enter"], "120 discarded (action 2)");
}

#[test]
fn an_operator_can_fix_a_simulated_incident_in_the_terminal_ui() {
    let evening = Evening::on_sqlite();
    evening.services_are_back();
    let terminal = Terminal::run(&evening, "relaybus top");
    println!("{}", terminal.press(&[], "NEEDS ATTENTION  3"));
    assert!(
        terminal
            .tmux(&["capture-pane", "-pe"])
            .contains("\x1b[38;5;")
    );
    terminal.press(&["R"], "Requeue? [y/N]");
    terminal.press(&["n"], "NEEDS ATTENTION  3");
    // Fix the second problem first. The selection must then move to the top of the list.
    terminal.press(&["j"], "H hand over");
    for (key, outcome, left) in [
        ("H", "18 handed over", "R requeue  w details"),
        ("R", "120 requeued", "N run now"),
        ("N", "due now (", "Nothing needs attention"),
    ] {
        terminal.press(&[key], "[y/N]");
        terminal.press(&["y", "it is back", "Enter"], outcome);
        terminal.press(&["Enter"], left);
    }
    terminal.press(&["q"], "ended with 0");
    evening.until_mended();
    assert_eq!(
        evening
            .sh(0, "relaybus actions")
            .matches("it is back")
            .count(),
        3
    );
}

#[test]
fn the_terminal_ui_shows_every_tab_in_read_only_mode_without_colour() {
    let evening = Evening::on_sqlite();
    evening.turn_hostile();
    let terminal = Terminal::run(&evening, "NO_COLOR=1 relaybus top --read-only");
    assert!(!terminal.press(&[], "NEEDS ATTENTION").contains("R requeue"));
    assert!(
        !terminal
            .tmux(&["capture-pane", "-pe"])
            .contains("\x1b[38;5;")
    );
    terminal.press(&["R", "y", "2"], "DELIVERY");
    terminal.press(&["3"], "tax service");
    terminal.press(&["5"], "alive");
    terminal.press(&["4"], "WAITING");
    terminal.press(&["w"], r"\u{202e}");
    terminal.press(&["/", "0193d2b5", "Enter"], "relaybus show");
    terminal.press(&["?"], "Capital letters");
    terminal.press(&["C-c"], "ended with 0");
}
