"""A page in Chromium, and the devnet that it shows."""

import re
import shutil

import pytest

from sequencer.testing import Devnet

TIMEOUT_MS = 45_000
STOPPED_SERVER = re.compile(r"net::ERR_(CONNECTION_\w+|EMPTY_RESPONSE)")


@pytest.fixture(scope="module")
def browser():
    from playwright.sync_api import expect, sync_playwright

    expect.set_options(timeout=TIMEOUT_MS)
    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=shutil.which("chromium"))


@pytest.fixture
def page(browser):
    """A page that must log no error. Chromium also logs failed requests and violations of the security policy."""
    errors = []
    with browser.new_context() as context:
        page = context.new_page()
        page.on("console", lambda message: errors.append(message.text) if message.type == "error" else None)
        page.on("pageerror", lambda error: errors.append(str(error)))
        yield page
    assert [error for error in errors if not STOPPED_SERVER.search(error)] == []


@pytest.fixture
def title(page):
    return page.locator("#details h2")


@pytest.fixture
def devnet(process):
    """The devnet of the module's fixture `process`, which is healed after each test."""
    with Devnet.attach(process.ready_file) as devnet:
        yield devnet
        devnet.heal()
