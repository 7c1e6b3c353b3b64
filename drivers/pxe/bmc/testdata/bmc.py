"""bmc.py PORT LOG: pyghmi's BMC, which appends the commands that change something to LOG."""
import sys

from pyghmi.cmd.fakebmc import FakeBmc


class LoggingBmc(FakeBmc):
    def handle_raw_request(self, request, session):
        name = {(0, 2): "power", (0, 8): "boot"}.get((request["netfn"], request["command"]))
        if name:
            with open(sys.argv[2], "a") as log:
                print(name, bytes(request["data"][:3]).hex(), file=log)
        super().handle_raw_request(request, session)


LoggingBmc({"admin": "bmc-s3cret"}, int(sys.argv[1])).listen()
