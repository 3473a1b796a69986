"""A printed diagnosis says each thing once."""

import pytest

from sprawl.admin.diagnosis_output import print_diagnosis
from sprawl.base.contract.diagnosis import Level
from sprawl.base.contract.verdicts import Verdict, VerdictKind


@pytest.mark.parametrize("detail", ["", ": 5 records wait"])
def test_evidence_that_repeats_the_headline_is_omitted(capsys, detail):
    cause = "group billing is not consuming orders" + detail
    print_diagnosis(Verdict(kind=VerdictKind.IDLE, level=Level.OK, group="billing", topic="orders", cause=cause))
    output = capsys.readouterr().out
    assert output.count("is not consuming orders") == 1
    assert detail.removeprefix(": ") in output
