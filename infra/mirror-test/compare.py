"""Runs a script directly, through a cold mirror and through a warm one, and compares the outcomes."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import Enum

from mirrors import Mirror, direct
from scripts import LIMITED, NOT_FOUND, REFUSED
from server import sha256
from testbed import Testbed, tail

# The first pattern that matches a client's message names its error. The order puts exceptions of huggingface_hub before statuses.
ERRORS = {
    "gated": "GatedRepoError",
    "no revision": "RevisionNotFoundError",
    "no repository": "RepositoryNotFoundError",
    "no file": "(?<!Local)EntryNotFoundError",
    "limited": LIMITED,
    "refused": REFUSED,
    "not found": NOT_FOUND,
}


class Allowed(Enum):
    """The allowed differences: the error of the direct run, and the error through the mirror. The README gives the reasons."""

    REFUSAL = ("refused", "not found")
    HEAD_OF_BLOB = ("refused", "")


@dataclass(frozen=True)
class Case:
    name: str
    script: str
    # The error that the direct run must have, so that two runs which fail for another reason do not pass.
    error: str = ""
    allowed: Allowed | None = None


@dataclass(frozen=True)
class Outcome:
    code: int
    error: str
    output: str
    files: dict[str, str]
    message: str = field(compare=False)

    def __str__(self) -> str:
        return f"exit {self.code} ({self.error}): {self.message}" if self.code else f"{len(self.files)} files, {tail(self.output)}"


def observe(bed: Testbed, script: str, variables: Mapping[str, str]) -> Outcome:
    with Testbed(bed.setup) as scratch:
        folder = scratch.folder()
        done = scratch.shell(script, variables, folder)
        if done.returncode:
            # The indented lines of a traceback quote source code, which names other errors.
            message = re.sub(r"(?m)^ .*", "", done.stderr) if "Traceback" in done.stderr else done.stderr
            error = next((name for name, pattern in ERRORS.items() if re.search(pattern, message, re.IGNORECASE)), "other")
            return Outcome(done.returncode, error, "", {}, tail(message))
        output = done.stdout.replace(str(folder), ".")
        for name in ("REGISTRY", "HF_ENDPOINT", "INDEX"):
            if name in variables:
                output = output.replace(variables[name], f"${name}")
        files = {str(file.relative_to(folder)): sha256(file) for file in folder.rglob("*") if file.is_file()}
        return Outcome(0, "", output, files, "")


def difference(mirror: Mirror, case: Case, variables: Mapping[str, str]) -> str | None:
    bed = mirror.node.bed
    control = observe(bed, case.script, {**direct(mirror.origin), **variables})
    if control.error != case.error or not (control.code or control.output or control.files):
        return f"unexpected direct run: {control}"
    mirror.purge()
    for state in ("cold", "warm"):
        outcome = observe(bed, case.script, {**mirror.variables, **variables})
        matches = (control.error, outcome.error) == case.allowed.value if case.allowed else outcome == control
        if not matches:
            if replace(outcome, files=control.files) == control and not case.allowed:
                return f"{state}: other files: {sorted(dict(outcome.files.items() ^ control.files.items()))}"
            return f"{state}: {outcome}; direct: {control}"
    return None


def compare(mirror: Mirror, label: str, cases: list[Case], **variables: str) -> None:
    bed = mirror.node.bed
    for case in cases:
        check = f"{label}: {case.name}"
        if bed.setup.match.search(check):
            expected = f"differs as in {case.allowed.name}" if case.allowed else "equal"
            bed.expect(check, difference(mirror, case, variables) or expected, expected)
