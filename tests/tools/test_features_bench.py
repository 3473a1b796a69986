"""The benchmark of features runs, and puts the worst ratio first."""

import pytest

from tools.bench.features.__main__ import main


@pytest.mark.long
def test_it_prints_two_ratios_for_each_feature(capsys: pytest.CaptureFixture[str]) -> None:
    main(["consume-avro", "http-produce", "--records", "50", "--shape", "wide"])
    rows = [[cell.strip() for cell in line.split("|")[1:-1]] for line in capsys.readouterr().out.splitlines()[2:]]
    assert {row[0] for row in rows} == {"consume-avro", "http-produce"}
    assert all(float(row[3]) > 0 for row in rows)
    assert float(rows[0][4]) >= float(rows[1][4]) > 0
