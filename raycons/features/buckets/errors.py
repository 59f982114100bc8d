"""What an error of obstore, or of a cloud's library, means.

obstore has one class for most failures, so only the text shows their cause. That text may contain
secrets: S3 repeats a session's token in its refusals, and Azure's signatures are part of a URL. So
callers show only `cause_of`, and raise their own errors `from None`.
"""

import os
import re

_CODE = re.compile(r"<Code>(.*?)</Code>\s*<Message>([^<\n]*)", re.DOTALL)
_STATUS = re.compile(r"status code: (\d{3})")
_TIMING = re.compile(r" in [\d.]+[nµm]?s(, after \d+ retries, .*? )?(?= - )")
_SECRET = re.compile(r"(?<=://)[^/@\s]+@|(?<=[?&]sig=)[^&\s)\"]+|<(\?xml|Error>).*", re.DOTALL)
_CERTIFICATE = re.compile(r"InvalidCertificate\(\s*(\w+)|(CERTIFICATE_VERIFY_FAILED)")
_NO_ROLE = re.compile(r"/latest/api/token|/computeMetadata/|/metadata/identity/")
_NETWORK = re.compile(
    r"HTTP error: (?!builder)|Server returned error response|response body"  # of obstore
    r"|Could not connect|timeout on endpoint|Max retries exceeded"  # of the clouds' libraries
)


def cause_of(error: Exception) -> str:
    """An error in one line, and whose settings were used."""
    text = str(error)
    cause = _TIMING.sub("", text.partition("\n\nDebug source")[0])
    if said := _CODE.search(text):
        cause = f"{said[1]}: {said[2]}"
    elif certificate := _CERTIFICATE.search(text):
        cause = (
            f"the server's certificate is not trusted ({certificate[1] or certificate[2]}): set "
            "AWS_CA_BUNDLE, or SSL_CERT_FILE for any cloud, to its CA certificate file"
        )
    elif _NO_ROLE.search(text):
        cause = f"no credentials were found, and the host has no role: {cause}"
    elif isinstance(error, ImportError):
        cause = f"its credentials need {error.name}: pip install 'raycons[archive]'"
    cause, host = " ".join(_SECRET.sub("", cause).split()), os.uname().nodename
    return f"{cause} (with the credentials and the settings of the environment on {host})"


def is_throttled(error: Exception) -> bool:
    """Whether the server has answered with the status 429."""
    return (status := _STATUS.search(str(error))) is not None and status[1] == "429"


def is_transient(error: Exception) -> bool:
    """Whether the same request may succeed later: the server was busy, or did not answer."""
    text = str(error)
    if status := _STATUS.search(text):
        return status[1] in ("408", "429") or status[1][0] == "5" or "RequestTimeout" in text
    if _CERTIFICATE.search(text) or _NO_ROLE.search(text):
        return False
    return isinstance(error, TimeoutError | ConnectionError) or bool(_NETWORK.search(text))
