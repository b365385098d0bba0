"""Bytes, 64-bit integers and times, in an entity that shares its method's name with another."""

from dataclasses import dataclass
from datetime import datetime

from vnode.app import App, Singleton, write
from vnode.table import Table


@dataclass
class Sample:
    at: datetime
    id: int
    data: bytes


SAMPLES = Table("samples", Sample, key=lambda sample: (sample.at, sample.id, sample.data))


class Lab(Singleton):
    @write("internal")
    def adjust(self, sample: Sample) -> list[Sample]:
        """Store a sample, and list all"""
        SAMPLES.of(self.key).put(sample)
        return SAMPLES.of(self.key).all().rows()


async def measure(at: datetime, id: int, data: bytes) -> list[Sample]:
    """Store a sample, and list all"""
    return await Lab().adjust(Sample(at, id, data))


def add_to(service: App) -> None:
    service.entity("lab", namespace="lab")(Lab)
    service.procedure("anonymous")(measure)
