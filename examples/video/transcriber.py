"""The Python worker. Telling sound from silence stands in for a speech model."""

import logging
from dataclasses import dataclass
from decimal import Decimal
from pathlib import Path

from clusterluck.worker import Failure, Task, Worker

SAMPLES_PER_SECOND = 8_000
"""Each is one byte."""
PRICE_PER_MINUTE = Decimal("0.006")


@dataclass
class Video:
    tenant: str
    id: str
    minutes: Decimal


@dataclass
class Caption:
    second: int
    text: str


@dataclass
class Transcript:
    captions: list[Caption]
    cost: Decimal


worker = Worker.from_env(slots=2)


@worker.task("transcribe")
def transcribe(video: Video, task: Task) -> Transcript:
    logging.info('transcribing run="%s"', task.run)
    captions: list[Caption] = []
    second = 0
    with Path("media", video.tenant, video.id, "audio").open("rb") as audio:
        while samples := audio.read(SAMPLES_PER_SECOND):
            task.check()  # It raises after a timeout or a cancellation.
            text = recognise(samples)
            if not captions or captions[-1].text != text:
                captions.append(Caption(second, text))
            second += 1
            if second % 60 == 0:
                task.emit(second)
    if not captions:
        raise Failure.permanent("the audio track is empty")
    return Transcript(captions, video.minutes * PRICE_PER_MINUTE)


def recognise(samples: bytes) -> str:
    return "[sound]" if max(samples) - min(samples) > 16 else "[silence]"


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO)
    worker.run()
