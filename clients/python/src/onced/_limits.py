"""The limits that several parts of the client share."""

CALL_TIMEOUT = 10  # seconds for reserving a key, and for storing a response before the client gets an error
_TRY_TIMEOUT = 5  # seconds for one try of a call, in addition to its wait
RECORD_TIMEOUT = 300  # seconds for which the middleware keeps trying to store the response after that
MAX_IDLE = 60  # seconds after which an idle connection to a node is closed
CANCEL_TIMEOUT = 60  # seconds for which a client keeps trying to cancel a reserve whose result is not known
NAVIGATION_WAIT = 10  # the default of wait for a browser, which shows only the response to a second click
MAX_DECOMPRESSED = 32 << 20  # bytes to which stored data is decompressed at most
