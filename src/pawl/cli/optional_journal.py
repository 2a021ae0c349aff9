"""The warning and the exit code of a command that continues without the journal."""

from pawl.app.session.journal_fallback import JournalFallback
from pawl.cli import exit_codes
from pawl.core.model.errors import JournalLost
from pawl.output.wrapping import print_error


class OptionalJournal(JournalFallback):
    """Prints a warning if the journal fails. Pass it to `open_session`.

    Attributes:
        is_required: Whether a failure ends the command instead. Set it before a run starts.
    """

    def __init__(self, *, is_required: bool = False) -> None:
        super().__init__(self._warn)
        self.is_required = is_required

    def exit_code(self, code: int = exit_codes.DONE) -> int:
        """Return the command's exit code. Without the journal, a result is at best incomplete."""
        is_outranked = self.error and code in (exit_codes.DONE, exit_codes.FINDINGS)
        return exit_codes.INCOMPLETE if is_outranked else code

    def _warn(self, error: JournalLost) -> None:
        if self.is_required:
            raise error
        print_error(
            f"Warning: {error.cause} This command continues without the journal, so it ignores "
            "earlier runs and records nothing."
        )
