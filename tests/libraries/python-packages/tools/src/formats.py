"""Packages that read, write and check data."""

import io
from dataclasses import dataclass

import cattrs
import fastjsonschema
import jmespath
import msgpack
import pyparsing
import tomlkit
import xmltodict
from defusedxml import ElementTree
from dotenv import dotenv_values
from google.protobuf import json_format, struct_pb2
from marshmallow import Schema, fields
from packaging.requirements import Requirement
from ruamel.yaml import YAML


@dataclass
class Line:
    item: str
    counts: list[int]


def use_cattrs() -> object:
    return cattrs.unstructure(cattrs.structure({"item": "tea", "counts": ["1"]}, Line))


def use_defusedxml() -> object:
    return ElementTree.fromstring("<a><b c='tea'/></a>").find("b").attrib


def use_fastjsonschema() -> object:
    properties = {"to": {"type": "string", "format": "email"}, "count": {"default": 1}}
    return fastjsonschema.validate({"properties": properties}, {"to": "a@b.de"})


def use_jmespath() -> object:
    return jmespath.search("lines[?n > `1`].item", {"lines": [{"item": "tea", "n": 2}, {"n": 1}]})


def use_marshmallow() -> object:
    schema = Schema.from_dict({"to": fields.Email(), "at": fields.Date(), "shop": fields.Url()})()
    return schema.load({"at": "2024-07-01", "shop": "https://a.de"}), schema.validate({"to": "a"})


def use_msgpack() -> object:
    return (packed := msgpack.packb({"tea": [1, 2.5, 1 << 40]})), msgpack.unpackb(packed)


def use_packaging() -> object:
    return "2.1rc1" in Requirement("tea[hot]>=2.0,<3").specifier


def use_protobuf() -> object:
    message = json_format.ParseDict({"tea": [1, "hot"]}, struct_pb2.Struct())
    return message.SerializeToString(), json_format.MessageToJson(message)


def use_pyparsing() -> object:
    word = pyparsing.Word(pyparsing.alphas)
    return (word + "=" + pyparsing.DelimitedList(word)).parse_string("tea = hot, green")


def use_python_dotenv() -> object:
    return dict(dotenv_values(stream=io.StringIO("A=tea\nB='${A} hot' # note")))


def use_ruamel_yaml() -> object:
    data = (yaml := YAML()).load("tea: 1  # hot\n")
    data["milk"] = [2]
    yaml.dump(data, file := io.StringIO())
    return file.getvalue()


def use_tomlkit() -> object:
    document = tomlkit.parse("[shop]\ntea = 1 # hot\n")
    document["shop"]["milk"] = 2
    return tomlkit.dumps(document)


def use_xmltodict() -> object:
    return xmltodict.unparse(xmltodict.parse("<a n='1'><b>tea</b><b>milk</b></a>"))
