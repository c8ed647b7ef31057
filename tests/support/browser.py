"""Use the dashboard as its reader does."""

from playwright.sync_api import Locator, Page


def search(page: Page, query: str) -> None:
    page.get_by_role("searchbox").fill(query)
    page.get_by_role("button", name="Search").click()


def get_field(page: Page, name: str) -> Locator:
    """Return the value of the first field with this name in the open result."""
    return page.locator(f"#details dt:text-is('{name}') + dd").first


def get_row(page: Page, node: str) -> Locator:
    """Return a node's row in the table of nodes."""
    return page.locator(f"#nodes tr:has(b:text-is('{node}'))")


def set_hidden(page: Page, is_hidden: bool) -> None:
    """Make the page believe that its tab is in the background, which a headless browser's never is."""
    page.evaluate("value => Object.defineProperty(document, 'hidden', { value, configurable: true })", is_hidden)
