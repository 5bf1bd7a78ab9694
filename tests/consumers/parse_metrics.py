"""Parses the metrics in the file that the argument names with Prometheus' OpenMetrics parser, and prints each sample's name."""

import sys
from pathlib import Path

from prometheus_client.openmetrics import parser  # type: ignore[import-not-found]

for family in parser.text_string_to_metric_families(Path(sys.argv[1]).read_text()):
    for sample in family.samples:
        print(sample.name)
