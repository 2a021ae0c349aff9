"""Serves the emulator on loopback, with moto's implementation of the Query protocol."""

import threading
from typing import Any
from xml.sax.saxutils import escape

from botocore import xform_name
from moto.core.parse import QueryParser
from moto.core.serialize import QuerySerializer
from moto.core.utils import get_service_model
from werkzeug import Request, Response
from werkzeug.serving import BaseWSGIServer, make_server

from lab.immutable.cloudformation.api import ApiError, CloudFormation


def serve(api: CloudFormation) -> tuple[BaseWSGIServer, dict[str, str]]:
    """Start a server in a thread. Return it, and the environment variables for its clients."""
    model = get_service_model("cloudformation")

    @Request.application
    def handle(request: Request) -> Response:
        action = request.values["Action"]
        operation = model.operation_model(action)
        parser: Any = QueryParser(operation)
        try:
            if action in api.denied:
                raise ApiError(f"Not authorized to call cloudformation:{action}.", "AccessDenied")
            result = getattr(api, xform_name(action))(parser.parse({"values": request.values}))
        except ApiError as error:
            fields = f"<Code>{error.code}</Code><Message>{escape(str(error))}</Message>"
            return Response(f"<ErrorResponse><Error>{fields}</Error></ErrorResponse>", 400)
        return Response(QuerySerializer(operation).serialize(result)["body"])

    server = make_server("127.0.0.1", 0, handle)  # It handles one request at a time.
    threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
    return server, {"AWS_ENDPOINT_URL_CLOUDFORMATION": f"http://127.0.0.1:{server.server_port}"}
