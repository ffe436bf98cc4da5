"""The browser of the dashboard's tests."""

import pytest

from testbed import require

from .chromium import Browser

pytest.register_assert_rewrite("dashboard.page")


@pytest.fixture
def browser(testbed):
    require("chromium")
    browser = Browser()
    yield browser
    browser.close()
