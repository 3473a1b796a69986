"""A printed diagnosis says each thing once."""

from sprawl.admin.diagnosis_output import print_diagnosis
from sprawl.base.contract.diagnosis import Level
from sprawl.base.contract.verdicts import Verdict, VerdictKind


def test_evidence_that_repeats_the_headline_is_omitted(capsys):
    cause = "group billing is not consuming orders"
    print_diagnosis(Verdict(kind=VerdictKind.IDLE, level=Level.OK, group="billing", topic="orders", cause=cause))
    assert capsys.readouterr().out.count("is not consuming orders") == 1
