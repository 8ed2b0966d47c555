"""Prints random times around the clock changes of ten zones, and their number in each local day and hour according to `zoneinfo`."""

import json
import random
from collections import Counter
from datetime import UTC, datetime, timedelta, timezone
from zoneinfo import ZoneInfo

# Among them: changes at midnight, by half an hour and for Ramadan, offsets in quarter hours, and a skipped day.
ZONES = [
    "Africa/Casablanca",
    "America/Havana",
    "America/New_York",
    "America/Sao_Paulo",
    "America/St_Johns",
    "Asia/Kathmandu",
    "Australia/Lord_Howe",
    "Europe/Berlin",
    "Pacific/Apia",
    "Pacific/Chatham",
]
# The databases of Python and of Skerry may differ in age, but not about these years.
DAYS = [datetime(2010, 1, 1, tzinfo=UTC) + timedelta(days=day) for day in range(12 * 365)]
PERIODS = {"$day(at)": "%Y-%m-%d", "$hour(at)": "%Y-%m-%dT%H"}

chance = random.Random(1)
times = []
for zone in map(ZoneInfo, ZONES):
    changes = [
        day
        for day in DAYS
        if day.astimezone(zone).utcoffset() != (day + timedelta(days=1)).astimezone(zone).utcoffset()
    ]
    for day in changes + chance.sample(DAYS, 5):
        times += [day + timedelta(seconds=chance.randrange(-6 * 3600, 30 * 3600)) for _ in range(24)]

written = [time.astimezone(timezone(timedelta(minutes=15 * chance.randint(-48, 56)))).isoformat() for time in times]
counts = [
    [
        name,
        period,
        Counter(time.astimezone(ZoneInfo(name)).strftime(spelling) for time in times),
    ]
    for name in ZONES
    for period, spelling in PERIODS.items()
]
print(json.dumps({"times": written, "counts": counts}))
