"""bmc.py PORT LOG GUID: pyghmi's BMC, which appends the commands that change something to LOG. GUID may be empty."""
import sys

from pyghmi.cmd.fakebmc import FakeBmc

GUID = bytes.fromhex(sys.argv[3])


class LoggingBmc(FakeBmc):
    def handle_raw_request(self, request, session):
        if (request["netfn"], request["command"]) == (6, 0x37) and GUID:
            return session.send_ipmi_response(data=list(GUID))
        name = {(0, 2): "power", (0, 8): "boot"}.get((request["netfn"], request["command"]))
        if name:
            with open(sys.argv[2], "a") as log:
                print(name, bytes(request["data"][:3]).hex(), file=log)
        super().handle_raw_request(request, session)


LoggingBmc({"admin": "bmc-s3cret"}, int(sys.argv[1])).listen()
