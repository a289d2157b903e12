"""``lvskeeper replay``: show a recording, and repeat its VRRP decisions."""

import argparse
import json
import time
from pathlib import Path
from typing import Final
lazy from collections.abc import Iterable, Iterator

from lvskeeper.cli.output import add_output, print_json
from lvskeeper.errors import ExitStatus, OperatorError
lazy from lvskeeper.core.vrrp.recording import Segment
lazy from lvskeeper.core.vrrp.replay import Step, differences, replay
lazy from lvskeeper.observe.views.probe_records import ProbeRecord
lazy from lvskeeper.observe.views.recording import Flight, read_flight
lazy from lvskeeper.units import format_address


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options of ``replay``."""
    parser.add_argument("file", type=Path, metavar="FILE", help="what `lvskeeper dump` wrote")
    parser.add_argument(
        "--inputs", action="store_true", help="show every input of the VRRP state machines"
    )
    parser.add_argument("--events", action="store_true", help="show the events of all roles")
    parser.add_argument("--probes", action="store_true", help="show the probes")
    add_output(parser)
    parser.epilog = (
        "It shows each transition with its time and cause. Exit status: 0 the replay made "
        "the same transitions, 1 it did not (usually another version recorded them), 2 the file is "
        "no recording."
    )


def run(args: argparse.Namespace) -> int:
    """Show the recording; return the exit status."""
    try:
        flight = read_flight(args.file)
    except (OSError, ValueError, EOFError) as error:
        raise OperatorError(
            f"{args.file}: {getattr(error, 'strerror', None) or error}", status=ExitStatus.CONFIG
        ) from error
    recorded_segments = flight.router.segments if flight.router else ()
    segments = [_Replayed(segment) for segment in recorded_segments]
    if args.output == "json":
        _print_json(flight, segments, args)
    else:
        _print_text(flight, segments, args)
    alike = not any(segment.differences for segment in segments)
    return ExitStatus.OK if alike else ExitStatus.ATTENTION


class _Replayed:
    """A segment of the recording, and its second run."""

    def __init__(self, segment: Segment) -> None:
        self.start: Final = segment.start.at
        self.recorded: Final = len(segment.changes)
        self.steps: Final = replay(segment)
        self.differences: Final = differences(segment, self.steps)
        self._names: Final = {
            checkpoint.spec.key: checkpoint.spec.name for checkpoint in segment.start.instances
        }

    def transitions(self, step: Step) -> Iterator[dict[str, str]]:
        """Yield the transitions of *step*."""
        for change in step.changes:
            yield {
                "instance": self._names.get(change.key, str(change.key)),
                "old": change.old.value,
                "new": change.new.value,
                "cause": change.cause.value,
            }


def _print_json(flight: Flight, segments: Iterable[_Replayed], args: argparse.Namespace) -> None:
    document: dict[str, object] = {
        "time": flight.time,
        "version": flight.version,
        "reason": flight.reason,
        "problems": flight.problems,
        "segments": [
            {
                "time": flight.moment(segment.start),
                "inputs": [
                    {"time": flight.moment(step.at), "input": _input(step)}
                    for step in segment.steps
                ]
                if args.inputs
                else len(segment.steps),
                "transitions": [
                    {"time": flight.moment(step.at)} | transition
                    for step in segment.steps
                    for transition in segment.transitions(step)
                ],
                "differences": segment.differences,
            }
            for segment in segments
        ],
    }
    if args.events:
        document["events"] = [
            {"time": entry.time, "level": entry.level, "role": entry.role, "event": entry.event}
            | json.loads(bytes(entry.fields))
            for entry in flight.events
        ]
    if args.probes:
        document["probes"] = [
            {
                "time": flight.moment(probe.at),
                "check": probe.check,
                "ok": probe.ok,
                "phase": probe.phase,
                "detail": probe.detail,
                "took": probe.took,
            }
            for probe in _probes(flight)
        ]
    print_json(document)


def _print_text(flight: Flight, segments: Iterable[_Replayed], args: argparse.Namespace) -> None:
    print(f"recorded {_stamp(flight.time)} by lvskeeper {flight.version}: {flight.reason}")
    for problem in flight.problems:
        print(f"missing: {problem}")
    if args.events:
        _print_events(flight)
    if args.probes:
        _print_probes(flight)
    for segment in segments:
        start = _stamp(flight.moment(segment.start))
        print(f"from {start}: {len(segment.steps)} inputs of VRRP")
        for step in segment.steps:
            moment = _stamp(flight.moment(step.at))
            if args.inputs:
                print(f"  {moment} {_input(step)}")
            for transition in segment.transitions(step):
                change = f"{transition['old']} to {transition['new']}"
                print(f"  {moment} {transition['instance']} {change}: {transition['cause']}")
        for text in segment.differences:
            print(f"  DIFFERENT: {text}")
        if not segment.differences:
            print(f"  the replay made the same {segment.recorded} transitions")


def _input(step: Step) -> str:
    recorded = step.input
    if recorded.advert is not None:
        return (
            f"{recorded.key}: advert of {format_address(recorded.source)}, "
            f"priority {recorded.advert.priority}, every {recorded.advert.interval:g} s"
        )
    if recorded.track is not None and recorded.status is not None:
        return f"{recorded.track} is {'well' if recorded.status.well else 'not well'}"
    what = recorded.event or recorded.kind.value
    return f"{recorded.key or 'all'}: {what}{f' ({recorded.fault})' if recorded.fault else ''}"


def _print_events(flight: Flight) -> None:
    for entry in flight.events:
        fields = json.loads(bytes(entry.fields))
        text = " ".join(f"{name}={value}" for name, value in fields.items())
        print(f"{_stamp(entry.time)} {entry.level} {entry.role} {entry.event} {text}")


def _probes(flight: Flight) -> list[ProbeRecord]:
    """Return the recorded probes in their order, each once."""
    director = flight.director
    if director is None:
        return []
    latest = {(probe.at, probe.check): probe for probe in (*director.bad, *director.latest)}
    return sorted(latest.values(), key=lambda probe: probe.at)


def _print_probes(flight: Flight) -> None:
    for probe in _probes(flight):
        end = probe.detail or "ok"
        print(
            f"{_stamp(flight.moment(probe.at))} {probe.check} {'good' if probe.ok else 'BAD'} "
            f"{probe.phase}: {end} ({probe.took * 1000:.1f} ms)"
        )


def _stamp(moment: float) -> str:
    whole, part = divmod(moment, 1)
    return f"{time.strftime('%Y-%m-%d %H:%M:%S', time.localtime(whole))}.{int(part * 1000):03}"
