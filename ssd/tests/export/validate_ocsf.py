# SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
"""Validates each line of a file against OCSF's schema, and prints the number of lines.

usage: validate_ocsf.py FILE
"""

import json
import sys
from pathlib import Path

from jsonschema import Draft202012Validator

schema = json.loads(Path(__file__).with_name("ocsf.schema.json").read_text())
validator = Draft202012Validator(schema)
lines = Path(sys.argv[1]).read_text().splitlines()
for line in lines:
    for error in validator.iter_errors(json.loads(line)):
        causes = [f"{cause.json_path}: {cause.message}" for cause in error.context]
        sys.exit("\n".join([line, *causes]))
print(len(lines))
