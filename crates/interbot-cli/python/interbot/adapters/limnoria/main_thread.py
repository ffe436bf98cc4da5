"""Most of Limnoria may be used only on its main thread."""

import time

from supybot import schedule


def call_on_main_thread(function, *arguments):
    # The scheduler's own numbering of events is not thread-safe.
    schedule.addEvent(function, time.time(), name=object(), args=arguments)
