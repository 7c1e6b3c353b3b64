"""Fails unless each line of the input is an action of EC2 with one of its parameters, by botocore's model. moto ignores unknown ones."""

import sys

import botocore.session


def wire_name(name, shape):
    given = shape.serialization.get("queryName") or shape.serialization.get("name", name)
    return given[0].upper() + given[1:]


def exists(shape, parts):
    if shape.type_name == "list":
        return bool(parts) and parts[0].isdigit() and exists(shape.member, parts[1:])
    if shape.type_name == "structure":
        return bool(parts) and any(wire_name(*member) == parts[0] and exists(member[1], parts[1:]) for member in shape.members.items())
    return not parts


model = botocore.session.get_session().get_service_model("ec2")
lines = [line.split() for line in sys.stdin]
unknown = [line for line in lines if line[1] not in ("Action", "Version") and not exists(model.operation_model(line[0]).input_shape, line[1].split("."))]
sys.exit(f"unknown parameters: {unknown}" if unknown else 0)
