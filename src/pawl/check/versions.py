"""Recommend the next Kubernetes version, and compare three common upgrade policies.

  n+1   One minor version per quarter: small steps that stay close to the latest release.
  n+3   Three minor versions once a year, in one maintenance window. Workers are upgraded once,
        because a kubelet can be three minor versions older than the API server (two before 1.25).
  stay  Upgrade only to remain supported, as late as is safe.

Every policy goes through each minor version, because the control plane cannot skip one. It uses
the latest patch of each minor version and excludes releases younger than the minimum age. Dates are
YYYY-MM-DD in UTC. Dates of unreleased minor versions are estimated from the recent release cadence
and are always marked as expected.
"""

from collections.abc import Iterable, Sequence
from datetime import date, datetime, timedelta
from itertools import takewhile

import msgspec

from pawl.core.formats.icalendar import icalendar
from pawl.core.model.commands import command
from pawl.core.model.durations import format_duration
from pawl.core.model.plural import counted
from pawl.core.model.settings.schedule import Schedule
from pawl.core.model.version import Minor, Version
from pawl.core.model.version_table import NEWEST_TESTED, OLDEST_SUPPORTED
from pawl.core.release_data.rows import Release, minor_sort_key
from pawl.core.rules import skew
from pawl.core.scheduling.windows import FOREVER, format_local_time, openings, zone_of

YEAR = timedelta(days=365)
END_OF_LIFE_MARGIN = timedelta(days=30)
"""How long before the end of support an upgrade should be complete."""


_UNKNOWN_PATCH = "the latest patch on that date"
_UNRELEASED, _UNCONFIRMED = "not released yet", "expected, release not confirmed"
EXPECTED = "estimated from the recent release cadence"
"""The text shown as the data source of a future Kubernetes release whose date is an estimate."""


class MinimumAges(msgspec.Struct, frozen=True, kw_only=True):
    """The minimum ages, in days, that a Kubernetes minor version (counted from its .0 release) and
    a patch release must reach before they are recommended."""

    minor: int = 60
    patch: int = 7


class Hop(msgspec.Struct, frozen=True, kw_only=True):
    """One minor upgrade in a recommendation: the target release and its age in days, if known."""

    minor: str
    release: str
    age: int | None
    end_of_life: str
    ready: str
    """The first date on which the minor version and its latest patch meet the minimum age."""


class Recommendation(msgspec.Struct, frozen=True, kw_only=True):
    """The upgrade that one policy recommends, with its intermediate versions and reasons.

    Attributes:
        when: The recommended date, or "" if no upgrade is recommended.
        window: The first maintenance window on or after that date, or "" if none are configured.
    """

    policy: str
    title: str
    when: str
    target: str
    hops: tuple[Hop, ...]
    reasons: tuple[str, ...]
    window: str = ""


class NextStep(msgspec.Struct, frozen=True, kw_only=True):
    """The one recommendation for today. `command` is "" if pawl has nothing to plan."""

    advice: str
    command: str = ""


class CalendarEvent(msgspec.Struct, frozen=True, kw_only=True, order=True):
    """An event in the release calendar. `certain` is false if the date is an estimate."""

    day: str
    title: str
    detail: str = ""
    certain: bool = True


class VersionAdvice(msgspec.Struct, frozen=True, kw_only=True):
    """The result of `pawl check versions`: support status, recommendations and release calendar."""

    today: str
    as_of: str
    age: int
    """The number of days since the newest release in the release data."""
    current: str
    running: dict[str, tuple[str, ...]]
    end_of_life: str
    days_left: int | None
    latest_patch: str
    next_step: NextStep
    choices: tuple[Recommendation, ...]
    calendar: tuple[CalendarEvent, ...]


def advise(
    releases: Sequence[Release],
    current: str,
    today: str,
    as_of: str,
    *,
    ages: MinimumAges | None = None,
    running: dict[str, tuple[str, ...]] | None = None,
    schedule: Schedule | None = None,
) -> VersionAdvice:
    """Compute a cluster's support status, upgrade recommendations and release calendar.

    Args:
        current: The cluster's version, such as "1.35.3" or "1.35".
        as_of: The date of the release data.
        schedule: The cluster's maintenance windows.

    Raises:
        KeyError: The current minor version is not in the release data.
        ValueError: `current` is not a valid version.
    """
    ages = ages or MinimumAges()
    kubernetes = sorted(
        (_as_of_date(today, r) for r in releases if r.project == "kubernetes"),
        key=lambda r: minor_sort_key(r.minor),
    )
    rows = _with_estimated_releases(kubernetes, today)
    minor = str(Minor.parse(current))
    current_release = {r.minor: r for r in rows}[minor]
    if current_release.source == EXPECTED:
        raise KeyError(minor)
    now = date.fromisoformat(today)
    context = _PolicyContext(rows=rows, current=current_release, now=now, ages=ages)
    end = date.fromisoformat(current_release.end_of_life) if current_release.end_of_life else None
    choices = tuple(
        _with_window(policy(context), schedule or Schedule())
        for policy in (_quarterly, _yearly, _supported)
    )
    calendar = tuple(sorted(_calendar(context, choices)))
    return VersionAdvice(
        today=today,
        as_of=as_of,
        age=(now - date.fromisoformat(as_of)).days,
        current=current,
        running=running or {},
        end_of_life=current_release.end_of_life,
        days_left=(end - now).days if end else None,
        latest_patch=current_release.latest,
        next_step=_next_step(context, current),
        choices=choices,
        calendar=calendar,
    )


def _with_window(choice: Recommendation, schedule: Schedule) -> Recommendation:
    """Add the first maintenance window on or after the recommended date to a recommendation."""
    if not choice.when or schedule == Schedule():
        return choice
    day = datetime.fromisoformat(choice.when).replace(tzinfo=zone_of(schedule.zone)).timestamp()
    for opening in openings(schedule, day):
        begin = max(opening.begin, day)
        ends = (
            f", for {format_duration(opening.end - begin)}"
            if opening.end < FOREVER
            else " or later"
        )
        return msgspec.structs.replace(
            choice, window=f"{format_local_time(begin, schedule.zone)}{ends}"
        )
    return msgspec.structs.replace(choice, window="none within a year")


def _as_of_date(today: str, row: Release) -> Release:
    """Clear a release's latest patch if that patch was published after `today`.

    The release data only has the latest patch, so the patch that was current on an earlier date is
    unknown.
    """
    if row.latest_released <= today:
        return row
    return msgspec.structs.replace(row, latest="", latest_released="")


def _with_estimated_releases(rows: list[Release], today: str) -> list[Release]:
    """Add estimates of the Kubernetes minor releases expected within 15 months, based on the last
    three intervals between releases."""
    dates = [date.fromisoformat(r.released) for r in rows[-4:] if r.released]
    if len(dates) < 2:
        return rows
    gap = (dates[-1] - dates[0]) / (len(dates) - 1)
    horizon = date.fromisoformat(today) + timedelta(days=455)
    out, day = list(rows), dates[-1] + gap
    while day <= horizon:
        number = minor_sort_key(out[-1].minor)[1] + 1
        out.append(
            Release(
                project="kubernetes",
                minor=f"1.{number}",
                released=day.isoformat(),
                end_of_life=_months_after(day, 14),
                source=EXPECTED,
            )
        )
        day += gap
    return out


def _months_after(day: date, months: int) -> str:
    month = day.month - 1 + months
    return date(day.year + month // 12, month % 12 + 1, 28).isoformat()


class _PolicyContext(msgspec.Struct, frozen=True, kw_only=True):
    """The inputs to an upgrade policy: all releases, the cluster's minor version and the date."""

    rows: Sequence[Release]
    current: Release
    now: date
    ages: MinimumAges

    def ready(self, row: Release) -> date:
        """Return the first day on which a minor version and its latest patch are old enough."""
        minor = date.fromisoformat(row.released) + timedelta(days=self.ages.minor)
        if not row.latest_released or row.latest.endswith(".0"):
            return minor
        patch = date.fromisoformat(row.latest_released) + timedelta(days=self.ages.patch)
        return max(minor, patch)

    def newer_minors(self) -> Iterable[Release]:
        return (
            r for r in self.rows if minor_sort_key(r.minor) > minor_sort_key(self.current.minor)
        )

    def eligible_minors(self, day: date) -> list[Release]:
        """Return the consecutive newer minor versions that are old enough to be recommended on
        `day`."""
        return list(takewhile(lambda row: self.ready(row) <= day, self.newer_minors()))

    def recommend(
        self, policy: str, title: str, day: date, target: Release, reasons: Iterable[str]
    ) -> Recommendation:
        hops = tuple(
            self._hop(r)
            for r in self.newer_minors()
            if minor_sort_key(r.minor) <= minor_sort_key(target.minor)
        )
        too_recent = [h for h in hops if h.ready > self.now.isoformat() and h.age is not None]
        return Recommendation(
            policy=policy,
            title=title,
            when=day.isoformat(),
            target=target.latest or target.minor,
            hops=hops,
            reasons=(
                *reasons,
                *(f"{h.release} reaches the minimum age on {h.ready}" for h in too_recent),
            ),
        )

    def _hop(self, row: Release) -> Hop:
        unknown = _UNCONFIRMED if row.source == EXPECTED else _UNKNOWN_PATCH
        unknown = _UNRELEASED if row.released > self.now.isoformat() else unknown
        return Hop(
            minor=row.minor,
            release=row.latest or f"{row.minor}.x ({unknown})",
            age=self.patch_age_days(row),
            end_of_life=row.end_of_life,
            ready=self.ready(row).isoformat(),
        )

    def patch_age_days(self, row: Release) -> int | None:
        """Return the age of a minor version's latest patch in days, or None if it is unknown."""
        released = row.latest_released
        return (self.now - date.fromisoformat(released)).days if released else None


def _is_supported_on(day: date, row: Release) -> bool:
    """Return whether a minor version is supported on `day`. True if its end of life is unknown."""
    return not row.end_of_life or row.end_of_life >= day.isoformat()


def _next_step(context: _PolicyContext, current: str) -> NextStep:
    """Recommend the smallest minor upgrade that ends on a supported version, or else a patch."""
    row, now = context.current, context.now
    if Minor.parse(row.minor) < OLDEST_SUPPORTED:
        return NextStep(
            advice=f"upgrade to {OLDEST_SUPPORTED} with the tool that installed the cluster. pawl "
            "does not upgrade older versions."
        )
    # `pawl plan` refuses a version that it has not been tested with.
    eligible = [
        r
        for r in context.eligible_minors(now)
        if r.source != EXPECTED and Minor.parse(r.minor) <= NEWEST_TESTED
    ]
    if eligible:
        supported = (r for r in eligible if _is_supported_on(now + END_OF_LIFE_MARGIN, r))
        target = next(supported, eligible[-1])
        release = target.latest or target.minor
        path = ", ".join(r.minor for r in eligible[: eligible.index(target)])
        advice = f"upgrade to {release}" + (f" by way of {path}, in one plan." if path else ".")
        if target.end_of_life:
            ends = "ends" if _is_supported_on(now, target) else "ended"
            advice += f" Its support {ends} on {target.end_of_life}."
        return NextStep(advice=advice, command=command(t"pawl plan --to {release}"))
    later = next(iter(context.newer_minors()), None)
    outlook = ""
    if later and context.ready(later) > now:
        about = "about " if later.source == EXPECTED else ""
        outlook = f" Check again for {later.minor} on {about}{context.ready(later)}."
    elif later:
        outlook = f" To upgrade to {later.minor}, install a newer version of pawl."
    is_old_enough = (context.patch_age_days(row) or 0) >= context.ages.patch
    if row.latest and is_old_enough and is_newer_patch(row.latest, current):
        advice = f"upgrade to the patch release {row.latest}.{outlook}"
        return NextStep(advice=advice, command=command(t"pawl plan --to {row.latest}"))
    return NextStep(advice=f"stay on {current}.{outlook}")


def is_newer_patch(latest: str, current: str) -> bool:
    """Return whether a release may be newer than `current`, which can be a minor version."""
    return current.count(".") < 2 or Version.parse(latest) > Version.parse(current)


def _quarters(now: date) -> list[date]:
    """Return the first day of each quarter that starts within the next year."""
    starts = [date(now.year + y, m, 1) for y in (0, 1) for m in (1, 4, 7, 10)]
    return [d for d in starts if now <= d <= now + YEAR]


def _quarterly(context: _PolicyContext) -> Recommendation:
    current, now = context.current, context.now
    title = "one minor version each quarter (n+1)"
    for day in [now, *_quarters(now)]:
        if eligible := context.eligible_minors(day):
            target = eligible[0]
            reasons = _target_reasons(target, context)
            if day > now:
                reasons = (
                    f"no version after {current.minor} meets the minimum age today",
                    *reasons,
                )
            return context.recommend("n+1", title, day, target, reasons)
    return _no_upgrade(
        "n+1", title, f"no minor version after {current.minor} is expected within a year"
    )


def _yearly(context: _PolicyContext) -> Recommendation:
    current, now = context.current, context.now
    title = "three minor versions once a year (n+3)"
    planned_minor = f"1.{minor_sort_key(current.minor)[1] + 3}"
    hops = list(context.newer_minors())[:3]
    if len(hops) < 3:
        return _no_upgrade(
            "n+3", title, f"{planned_minor} is not expected within the next 15 months"
        )
    target = hops[-1]
    day = max(now, *(context.ready(hop) for hop in hops))
    reasons = []
    if target.end_of_life and target.end_of_life < day.isoformat():
        later = [r for r in context.eligible_minors(day) if _is_supported_on(day, r)]
        reasons.append(f"{planned_minor} has also been out of support since {target.end_of_life}")
        target = later[0] if later else target
    reasons.append(_describe_effort(current, target))
    if current.end_of_life and current.end_of_life < now.isoformat():
        reasons.append(f"{current.minor} has been out of support since {current.end_of_life}")
    if current.end_of_life and day > max(now, date.fromisoformat(current.end_of_life)):
        unsupported_days = (day - max(now, date.fromisoformat(current.end_of_life))).days
        reasons.append(
            f"{current.minor} would be out of support for {counted(unsupported_days, 'day')} until "
            "then, so this policy is not suitable; do at least one minor upgrade before that date"
        )
    if target.released > now.isoformat():
        reasons.append(f"{target.minor} is not released yet; its release date is an estimate")
    return context.recommend("n+3", title, day, target, reasons)


def _describe_effort(current: Release, target: Release) -> str:
    """Describe how many control plane and worker upgrades are needed to reach the target."""
    first, last = minor_sort_key(current.minor)[1], minor_sort_key(target.minor)[1]
    oldest = first  # the minor version of the workers
    worker_upgrades = 1  # the final upgrade to the target
    for minor in range(first + 1, last + 1):
        if minor - oldest > skew.max_node_skew(Minor(1, oldest)):
            oldest, worker_upgrades = minor - 1, worker_upgrades + 1
    window = " in one maintenance window" if last - first <= 3 else ""
    return (
        f"{last - first} control plane upgrades{window}; workers are upgraded "
        f"{'once' if worker_upgrades == 1 else f'{worker_upgrades} times'}, because a kubelet "
        f"may be {skew.max_node_skew(Minor(1, first))} minor versions older than the API server"
    )


def _supported(context: _PolicyContext) -> Recommendation:
    current, now = context.current, context.now
    title = "stay supported, upgrading as late as is safe"
    if not current.end_of_life:
        return _no_upgrade("stay", title, f"no end of life is known for {current.minor}")
    end = date.fromisoformat(current.end_of_life)
    day = max(now, end - END_OF_LIFE_MARGIN)
    eligible = context.eligible_minors(day)
    if not eligible:
        return _no_upgrade(
            "stay", title, f"no version after {current.minor} meets the minimum age by {day}"
        )
    target = eligible[-1]
    if end < now:
        reasons: tuple[str, ...] = (
            f"{current.minor} has been out of support since {end}: upgrade now",
        )
    else:
        reasons = (
            f"{current.minor} is supported until {end}; upgrade {END_OF_LIFE_MARGIN.days} days "
            "earlier",
        )
    reasons += (
        f"{target.minor} is the newest version that meets the minimum age by then, and is "
        f"supported until {target.end_of_life or 'an unknown date'}",
    )
    return context.recommend("stay", title, day, target, reasons)


def _target_reasons(target: Release, context: _PolicyContext) -> tuple[str, ...]:
    when = "expected on" if target.source == EXPECTED else "released"
    out = [f"{target.minor} is the next minor version, {when} {target.released}"]
    if (age := context.patch_age_days(target)) is not None:
        minimum = context.ages.patch
        out.append(
            f"its latest patch {target.latest} is {counted(age, 'day')} old (minimum: {minimum})"
        )
    if not _is_supported_on(context.now, target):
        out.append(f"it has been out of support since {target.end_of_life}, so upgrade again soon")
    elif target.end_of_life:
        out.append(f"it is supported until {target.end_of_life}")
    return tuple(out)


def _no_upgrade(policy: str, title: str, why: str) -> Recommendation:
    return Recommendation(policy=policy, title=title, when="", target="", hops=(), reasons=(why,))


def _calendar(
    context: _PolicyContext, choices: Iterable[Recommendation]
) -> Iterable[CalendarEvent]:
    current, now, last = context.current, context.now, context.now + YEAR
    for row in context.rows:
        expected = row.source == EXPECTED
        facts = (
            (row.released, f"Kubernetes {row.minor} is released"),
            (row.maintenance, f"Kubernetes {row.minor} goes into maintenance"),
            (row.end_of_life, f"Kubernetes {row.minor}: end of life"),
        )
        for day, title in facts:
            if day and now <= date.fromisoformat(day) <= last:
                detail = "expected, not announced" if expected else row.end_of_life_from
                if row is current and day == row.end_of_life:
                    detail = f"this cluster runs {current.minor}. {detail}"
                yield CalendarEvent(day=day, title=title, detail=detail, certain=not expected)
    for choice in choices:
        if choice.when and now <= date.fromisoformat(choice.when) <= last:
            yield CalendarEvent(
                day=choice.when,
                title=f"Policy {choice.policy}: upgrade {current.minor} to {choice.target}",
                detail="; ".join(choice.reasons),
                certain=not any(
                    h.release.endswith((f"({_UNRELEASED})", f"({_UNCONFIRMED})"))
                    for h in choice.hops
                ),
            )


def to_icalendar(advice: VersionAdvice) -> str:
    """Render the release calendar as iCalendar, using all-day events with stable UIDs."""
    return icalendar(_event(event, advice.today) for event in advice.calendar)


def _event(event: CalendarEvent, today: str) -> dict[str, str]:
    after = date.fromisoformat(event.day) + timedelta(days=1)
    return {
        "UID": "".join(c if c.isalnum() else "-" for c in event.title.lower()) + "@pawl",
        "DTSTAMP": f"{today.replace('-', '')}T000000Z",
        "DTSTART;VALUE=DATE": event.day.replace("-", ""),
        "DTEND;VALUE=DATE": after.isoformat().replace("-", ""),
        "SUMMARY": event.title,
        "DESCRIPTION": event.detail,
        "STATUS": "CONFIRMED" if event.certain else "TENTATIVE",
        "TRANSP": "TRANSPARENT",
    }
