"""`round_trip.py BINARY SEED ROUNDS`: random documents mean the same to PyYAML, json and tomllib after an import and an export."""

import json
import random
import subprocess
import sys
import tomllib

import yaml

NAMES = ["a", "b", "a/b", "a.io/b", "/", "/api", "x/", "a//b", "", ".", "..", "a%2Fb", "%2F", "%", "100%", "a b", " a", "ä", "😀", "a\nb", "a\tb"]
NAMES += ["a: b", "#", "'", '"', "\\", "*", "-", "?", "<<", "=", "on", "null", "1", "1.0", "010", "2001-01-01", "\x01", "\x85"]
JSON = "0 -0 1 -7 1.0 1.10 -0.0 1e3 1E+3 1.5e-7 1.5e+3 9223372036854775807 0.1234567890123456789012 true false"
BOTH = f"{JSON} +1 1_000 0x1F 0xdead_beef 0o17 0b101 +1.5 1_0.2_5 1e06 inf -inf +inf nan 2001-01-01 2001-01-01T10:00:00Z"
SCALARS = {
    "json": f"{JSON} {10**30 + 1} null".split(),
    "toml": [*BOTH.split(), "07:32:00", "1979-05-27 07:32:00.5", "'a\\b'"],
    "yaml": f"{BOTH} {10**30 + 1} null ~ Null 007 08 -017 1. .5 .inf -.INF .NaN 1:30 190:20:30.15 yes No ON off y True 1.2.3 a".split(),
}
SCALARS["yaml"] += ["!!str 1", "!!float 1", "!!int '7'", "2001-12-14 21:59:43.10 -5", "'it''s'"]
STRINGS = [*NAMES, *SCALARS["yaml"], "{}", "[]", "[1]", "a\n", "a\n\n", " a\n b", "a\r\n", "a #b", "${X}", "\u2028", "\x7f", "\0"]
PARSERS = {"json": json.loads, "toml": tomllib.loads, "yaml": yaml.safe_load}


def quoted(text):
    return "".join(it if it.isprintable() else f"\\u{ord(it):04x}" for it in json.dumps(text, ensure_ascii=False))


def pairs(syntax, depth, count):
    names = [quoted(name) for name in random.sample(NAMES, count)]
    if syntax == "yaml" and count and random.random() < 0.3:
        names[0] = random.choice(["off", "404", "0x10", "2.50", "2002-02-02", "~"])
    return [f"{name}{' =' if syntax == 'toml' else ':'} {value(syntax, depth + 1)}" for name in names]


def value(syntax, depth):
    match random.randrange(6 if depth < 4 else 3):
        case 0 | 1:
            return random.choice(SCALARS[syntax])
        case 2:
            return quoted(random.choice(STRINGS))
        case 3:
            return f"[{', '.join(value(syntax, depth + 1) for _ in range(random.randrange(4)))}]"
    return f"{{{', '.join(pairs(syntax, depth, random.randrange(4)))}}}"


def leaves(node, path=()):
    """Python holds 1, 1.0 and True equal, and nan unequal to itself, so this compares their text."""
    if not (node and isinstance(node, dict | list)):
        return {f"{path} = {node!r}"}
    children = node.items() if isinstance(node, dict) else [([at], child) for at, child in enumerate(node)]
    return {leaf for name, child in children for leaf in leaves(child, (*path, name))}


def config(*arguments, text=""):
    return subprocess.check_output([sys.argv[1], "config", *arguments], input=text.encode()).decode()


random.seed(sys.argv[2])
for _ in range(int(sys.argv[3])):
    for syntax, parse in PARSERS.items():
        lines = pairs(syntax, 0, 25) + ["blank:", "text: !!binary aGk=", "bytes: !!binary /w==", "block: |+\n  a\n\n"] * (syntax == "yaml")
        document = f"{{{', '.join(lines)}}}" if syntax == "json" else "\n".join(lines)
        # Each document replaces one of another syntax.
        config("import", "-", "--prefix", "doc/", "--prune", "--format", syntax, text=document)
        before, after = leaves(parse(document)), leaves(parse(config("export", "doc/", "--allow-empty", "--format", syntax)))
        assert before == after, f"seed {sys.argv[2]}, {syntax}: {sorted(before - after)} became {sorted(after - before)}"
