"""Hot partitions with their causes and forecasts, and the busiest partitions of any Kafka cluster."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from sprawl.admin.tui.cells import BLANK, GaugeBar, Styled, Tone, TrendLine, compact, marked
from sprawl.admin.tui.listing import Row, header
from sprawl.admin.tui.view import ClusterAccess, Note, Plot, TextView, View, ViewContent
from sprawl.admin.tui.views.alerts import diagnosis_notes
from sprawl.admin.tui.views.partitions import PartitionsView, ReplicasView
from sprawl.base.contract.diagnosis import Level, brokers_named, counted
from sprawl.base.contract.hotspot_labels import has_subsided, is_hot_now
from sprawl.base.contract.hotspots import ClusterHotspots, CourseOfPartition, Hotspot, LoadCourse, LoadMeasure
from sprawl.base.contract.units import byte_rate_text, moment
from sprawl.operations.cluster.hotspots import cause_notes, closing_notes, hotspot_cells, level_of
from sprawl.operations.layout import leaders

_STEP_SECONDS: Final = 300
_HOUR_STEPS: Final = 12
_HORIZONS: Final = 3
"""The last entries of a course's lists are forecasts."""
_BEYOND_DIAGNOSIS: Final = ("keys", "producers", "consumers")
_BUSIEST: Final = 50
_BUSIEST_SAMPLES: Final = 8
_PANEL_ROWS: Final = 6


class HotspotsView(View):
    name = "hotspots"
    command = "hotspots"
    has_detail = True
    columns = header("PARTITION", "LAST HOUR│+30 MIN~", "HOT", "IN+OUT>", "KEY", "(CLIENT)", "(PEAK)", "(CAUSED BY)")

    async def fetch(self, access: ClusterAccess) -> ViewContent:
        answer = await access.survey.hotspots.get(access.session)
        rows = []
        for partition in _hot_then_busy(answer):
            when, key, client, made_by = None, None, None, None
            if isinstance(partition, Hotspot):
                when = _hot_cell(level_of(partition), _when(partition))
                key, client, made_by = map(hotspot_cells(partition).get, ("key", "client", "made by"))
            peak = partition.course.peak
            expected = f"{_rate_text(partition.course.measure, peak.median)} at {_clock(peak.at)}" if peak else None
            cells = partition.name, _trend(partition, answer), when, _traffic(partition), key, client, expected, made_by
            rows.append(Row(partition.name, cells, source=partition))
        self.empty = _sentence(answer.summary)
        notes = [note for broker in answer.brokers[:1] for note in diagnosis_notes(broker.diagnosis)]
        notes += [Note("", broker.summary, Tone.WARNING) for broker in answer.brokers[1:]]
        notes += [Note(title.capitalize(), text, Tone.FAINT) for title, text in closing_notes(answer)]
        return ViewContent(tuple(rows), tuple(notes), summary=_summary(answer))

    def detail(self, row: Row) -> View:
        partition: CourseOfPartition = row.source
        notes = []
        if isinstance(partition, Hotspot):
            diagnosis = partition.diagnosis
            notes = [Note("", partition.text, Tone.WARNING)] if diagnosis is None else diagnosis_notes(diagnosis)
            notes += [
                Note(title.capitalize(), text)
                for title, text in cause_notes(partition)
                if diagnosis is None or title in _BEYOND_DIAGNOSIS
            ]
        view = TextView("hotspot", notes, self.command, _plots(partition))
        view.title = partition.name
        return view

    def open(self, row: Row) -> View:
        return PartitionsView(row.source.topic)


class BusiestView(View):
    """Ranks partitions by the growth of their logs, so it needs neither the HTTP API nor a forecast."""

    name = "busiest"
    command = "partition list"
    has_detail = True
    columns = header("PARTITION", "LEADER>", "RECORDS/S>", "SHARE~", "TREND~")

    async def fetch(self, access: ClusterAccess) -> ViewContent:
        led_by, rows = leaders(await access.layout()), []
        for part, rate, share, trend in await _busiest(self, access):
            name, leader = f"{part[0]}-{part[1]}", led_by.get(part, -1)
            graphics = GaugeBar(share, f"{share:.0%}"), trend
            rows.append(Row(name, (name, None if leader < 0 else str(leader), rate, *graphics), source=part))
        return ViewContent(tuple(rows))

    def detail(self, row: Row) -> View:
        return ReplicasView(*row.source)

    def open(self, row: Row) -> View:
        return PartitionsView(row.source[0])


class HotspotsPanel(HotspotsView):
    """The overview's pane. Without a forecast, it lists the busiest partitions instead."""

    name = "hotspots panel"
    title = "Hotspots"
    urgency = 4
    columns = header("", "~", ">", "")
    """No column is optional, so that a narrow pane shortens the longest text instead of dropping the rate."""

    async def fetch(self, access: ClusterAccess) -> ViewContent:
        answer = await access.survey.hotspots.peek(access.session)
        self.title = "Busiest partitions" if answer is None else "Hotspots"
        if answer is not None and (partitions := _hot_then_busy(answer)):
            partitions = partitions[: max(len(answer.hotspots), _PANEL_ROWS)]
            rows = [
                Row(row.name, (row.name, _trend(row, answer), _traffic(row), _why(row)), source=row)
                for row in partitions
            ]
            legend = (
                Styled("mean in+out+replication", Tone.FAINT),
                Styled("last hour", Tone.MUTED),
                Styled("next 30 min", Tone.ACCENT),
            )
            notes = (Note("", answer.note, Tone.FAINT),) if answer.note else ()
            return ViewContent(tuple(rows), notes, plots=_plots(partitions[0]), summary=_summary(answer), legend=legend)
        rows = []
        for part, rate, share, trend in await _busiest(self, access):
            name = f"{part[0]}-{part[1]}"
            figures = Styled(f"{compact(rate)} records/s", order=rate), Styled(f"{share:.0%}", Tone.FAINT, share)
            rows.append(Row(name, (name, trend, *figures), source=part))
        return ViewContent(tuple(rows), summary=BLANK if answer is None else _summary(answer))

    def open(self, row: Row) -> View:
        return self.detail(row) if isinstance(row.source, CourseOfPartition) else PartitionsView(row.source[0])


async def _busiest(view: View, access: ClusterAccess) -> list[tuple[tuple[str, int], float, float, TrendLine]]:
    """Returns partitions with their records/s, share of the total and trend. Also sets the view's empty text."""
    ends, placed, rates = await access.ends(), await access.layout(), access.survey.rates
    internal = {partition.topic for partition in placed if partition.internal}
    if unknown := sum(not place.internal and (place.topic, place.partition) not in ends for place in placed):
        view.empty = f"The rate of {counted(unknown, 'partition')} is unknown."
    else:
        view.empty = "No records are being produced." if rates.step else "Measuring rates…"
    busiest = rates.busiest(without=internal, samples=_BUSIEST_SAMPLES)
    total, peak = sum(rate for _, rate in busiest), rates.peak()
    return [
        (part, rate, rate / total, TrendLine(rates.of_partition(part), scale=peak)) for part, rate in busiest[:_BUSIEST]
    ]


def _hot_then_busy(answer: ClusterHotspots) -> Sequence[CourseOfPartition]:
    hot = {hotspot.name for hotspot in answer.hotspots}
    return [*answer.hotspots, *(partition for partition in answer.heat if partition.name not in hot)]


def _summary(answer: ClusterHotspots) -> Styled:
    first, others = next(iter(answer.hotspots), None), len(answer.hotspots) - 1 + answer.unlisted
    if answer.brokers:
        diagnosis = answer.brokers[0].diagnosis
        return marked(diagnosis.level, diagnosis.headline)
    if first is not None and level_of(first) is not Level.OK:
        return marked(level_of(first), f"{first.name}: {_reason(first)}{f', +{others} more' if others else ''}")
    if answer.silent_brokers:
        return marked(Level.UNKNOWN, f"no response from {brokers_named(answer.silent_brokers)}")
    if first is not None:
        return _hot_cell(Level.OK, f"{counted(others + 1, 'hot partition')}, harmless")
    return Styled("no forecast yet", Tone.FAINT) if answer.at is None else marked(Level.OK, "none predicted in 30 min")


def _hot_cell(level: Level, text: str) -> Styled:
    """Marks a hotspot with its level. A harmless one is gray, because green would contradict the word "hot"."""
    return Styled(f"· {text}", Tone.FAINT, level.rank) if level is Level.OK else marked(level, text)


def _why(partition: CourseOfPartition) -> Styled:
    return _hot_cell(level_of(partition), _reason(partition)) if isinstance(partition, Hotspot) else BLANK


def _reason(hotspot: Hotspot) -> str:
    """Returns the time of a predicted hotspot, or the most specific known cause of a current one."""
    cells, when = hotspot_cells(hotspot), _when(hotspot)
    causes = (f"{kind} {cells[kind]}" for kind in ("key", "client") if cells[kind] and when == "now")
    return next(causes, f"hot {when}")


def _when(hotspot: Hotspot) -> str:
    rise = hotspot.rise
    if has_subsided(hotspot):
        return "recently"
    return "now" if is_hot_now(hotspot) else f"at {_clock(rise.at)} ({rise.chance:.0%})"


def _past(course: LoadCourse) -> Sequence[float | None]:
    return course.actual[:-_HORIZONS]


def _trend(partition: CourseOfPartition, answer: ClusterHotspots) -> TrendLine:
    """All byte rates share one scale, so that the rows read as a heat map."""

    def steps(course: LoadCourse) -> tuple[Sequence[float | None], list[float]]:
        return _past(course)[-_HOUR_STEPS:], [step.median for step in course.ahead]

    peers = answer.heat if partition.course.measure is LoadMeasure.BYTES else ()
    scale = max((value or 0 for peer in peers for values in steps(peer.course) for value in values), default=0)
    return TrendLine(*steps(partition.course), scale)


def _traffic(partition: CourseOfPartition) -> Styled | None:
    """Returns the latest mean of in+out."""
    rate = partition.traffic if isinstance(partition, Hotspot) else next(reversed(_past(partition.course)), None)
    return None if rate is None else Styled(_rate_text(partition.course.measure, rate), order=rate)


def _plots(partition: CourseOfPartition) -> tuple[Plot, ...]:
    course = partition.course
    unit = byte_rate_text if course.measure is LoadMeasure.BYTES else compact
    title = f"{partition.name} in+out" if course.measure is LoadMeasure.BYTES else f"{partition.name} batches/s"
    return (Plot(title, _past(course), _STEP_SECONDS, unit, forecast=[step.median for step in course.ahead]),)


def _rate_text(measure: LoadMeasure, rate: float) -> str:
    return byte_rate_text(rate) if measure is LoadMeasure.BYTES else f"{compact(rate)} batches/s"


def _clock(time_ms: int) -> str:
    return f"{moment(time_ms).astimezone():%H:%M}"


def _sentence(text: str) -> str:
    return f"{text[:1].upper()}{text[1:].removesuffix('.')}."
