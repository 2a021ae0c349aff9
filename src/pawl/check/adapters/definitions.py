"""The CustomResourceDefinition fields that `pawl check scan` and `pawl check inventory` decode.

The OpenAPI schemas are omitted, because they can be a megabyte in size.
"""

from msgspec import field

from pawl.check.scan.facts import DefinitionVersion
from pawl.core.model.kube.api_common import ApiStruct, MetaPart
from pawl.core.model.kube.api_objects import HookClientPart

CRD_PAGE_QUERY = {"limit": "20"}
"""CRDs are listed in small pages, because the API server always includes their schemas."""


class ManagedEntry(ApiStruct, frozen=True, kw_only=True):
    manager: str = ""


class CrdMeta(MetaPart, frozen=True, kw_only=True):
    managed: tuple[ManagedEntry, ...] | None = field(name="managedFields", default=None)


class CrdNames(ApiStruct, frozen=True, kw_only=True):
    kind: str = ""


class ConversionWebhook(ApiStruct, frozen=True, kw_only=True):
    client_config: HookClientPart = HookClientPart()


class Conversion(ApiStruct, frozen=True, kw_only=True):
    strategy: str = ""
    webhook: ConversionWebhook | None = None


class CrdSpec(ApiStruct, frozen=True, kw_only=True):
    names: CrdNames = CrdNames()
    versions: tuple[DefinitionVersion, ...] = ()
    conversion: Conversion = Conversion()


class CrdStatus(ApiStruct, frozen=True, kw_only=True):
    stored_versions: tuple[str, ...] | None = None


class CrdObject(ApiStruct, frozen=True, kw_only=True):
    metadata: CrdMeta
    spec: CrdSpec = CrdSpec()
    status: CrdStatus = CrdStatus()
