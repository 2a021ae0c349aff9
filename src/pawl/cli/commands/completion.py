"""`pawl config completion`: print a shell completion script."""

from typing import Literal

from pawl.cli.application import app

Shell = Literal["bash", "zsh", "fish"]


def completion(shell: Shell, /) -> int:
    """Print the completion script of SHELL.

    Save the script in a file, because generating it would slow down every start of the shell.

    For example:

        pawl config completion bash > /etc/bash_completion.d/pawl
        pawl config completion zsh > ~/.zfunc/_pawl
    """
    script = app.generate_completion(shell=shell).rstrip("\n")
    if shell == "bash":  # fall back to file name completion: `pawl lint dep<TAB>`
        script = script.replace("complete -F", "complete -o default -F")
    print(script)
    return 0
