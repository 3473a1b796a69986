"""Drives a headless Chromium that talks to servers of this machine only."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

from selenium.common.exceptions import StaleElementReferenceException, TimeoutException
from selenium.webdriver import Chrome, ChromeOptions
from selenium.webdriver.chrome.service import Service
from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys
from selenium.webdriver.remote.webelement import WebElement
from selenium.webdriver.support.wait import WebDriverWait

SECONDS: Final = 60
_FLAGS: Final = (
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--disable-dev-shm-usage",
    "--force-color-profile=srgb",
    "--hide-scrollbars",
)


def missing() -> str:
    """Returns what is missing for a browser; empty if it can start."""
    absent = [each for each in ("chromium", "chromedriver") if shutil.which(each) is None]
    return f"{' and '.join(absent)} not installed (Debian: chromium, chromium-driver)" if absent else ""


class Browser:
    """One page at a time. Every wait ends with an event, or fails after a minute."""

    def __init__(self, driver: Chrome) -> None:
        self._driver = driver
        self._driver.execute_cdp_cmd("Performance.enable", {"timeDomain": "threadTicks"})
        self.resize(1280, 860)

    def open(self, url: str) -> None:
        """Loads a page anew, even if only the part behind `#` differs."""
        self._driver.get("about:blank")
        self._driver.get(url)

    def reset(self) -> None:
        """Leaves the page, and drops its errors."""
        self._driver.get("about:blank")
        self.problems()

    def set_zone(self, zone: str) -> None:
        """Sets the time zone of the pages. An empty name restores the system's."""
        self._driver.execute_cdp_cmd("Emulation.setTimezoneOverride", {"timezoneId": zone})

    def download_to(self, directory: Path) -> None:
        self._driver.execute_cdp_cmd(
            "Browser.setDownloadBehavior", {"behavior": "allow", "downloadPath": str(directory)}
        )

    def forget_logins(self) -> None:
        self._driver.execute_cdp_cmd("Network.clearBrowserCookies", {})

    def cookies(self) -> list[dict[str, Any]]:
        """Returns the cookies of the present page."""
        return list(self._driver.get_cookies())

    def accept_any_certificate(self) -> None:
        self._driver.execute_cdp_cmd("Security.setIgnoreCertificateErrors", {"ignore": True})

    def go(self, fragment: str) -> None:
        """Changes the view without loading the page."""
        self._driver.execute_script("location.hash = arguments[0]", fragment)

    def resize(self, width: int, height: int, *, dark: bool = False, scale: float = 1) -> None:
        """Also sets the colour scheme of the system."""
        size = {"width": width, "height": height, "deviceScaleFactor": scale, "mobile": width < 600}
        self._driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", size)
        scheme = {"name": "prefers-color-scheme", "value": "dark" if dark else "light"}
        self._driver.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": [scheme]})

    def run(self, script: str, *arguments: Any) -> Any:
        return self._driver.execute_script(script, *arguments)

    def cpu_seconds(self) -> float:
        """Returns the CPU time that the page has taken to run scripts and to draw."""
        found = self._driver.execute_cdp_cmd("Performance.getMetrics", {})["metrics"]
        return next(float(each["value"]) for each in found if each["name"] == "TaskDuration")

    def text(self) -> str:
        return str(self.run("return document.body.innerText"))

    def shows(self, *words: str) -> None:
        """Waits until the page shows all these words."""
        try:
            self._wait().until(lambda _: all(word in self.text() for word in words))
        except TimeoutException:
            raise AssertionError(f"the page lacks {words}:\n{self.text()}\n{self.problems()}") from None

    def lacks(self, word: str) -> None:
        """Waits until the page no longer shows this word."""
        self._wait().until(lambda _: word not in self.text(), f"the page still shows {word!r}")

    def find(self, selector: str, text: str = "") -> WebElement:
        """Waits for an element that contains the text. A dialog opens one frame after it is added to the page."""
        script = (
            "return [...document.querySelectorAll(arguments[0])]"
            ".find((it) => it.textContent.includes(arguments[1]) && !it.closest('dialog:not([open])'))"
        )
        absent = f"no {selector} with {text!r}"
        found: WebElement = self._wait().until(lambda _: self.run(script, selector, text), absent)
        return found

    def click(self, selector: str, text: str = "") -> None:
        """Waits until the element is enabled. Repeats the click if the page was drawn anew at that moment."""

        def clicked(_: Chrome) -> bool:
            element = self.find(selector, text)
            if is_enabled := element.is_enabled():
                element.click()
            return is_enabled

        try:
            WebDriverWait(self._driver, SECONDS, 0.05, [StaleElementReferenceException]).until(clicked)
        except TimeoutException:
            raise AssertionError(f"cannot click {selector} with {text!r}:\n{self.text()}\n{self.problems()}") from None

    def fill(self, selector: str, text: str) -> None:
        self.type(self.find(selector), text)

    def type(self, field: WebElement, text: str) -> None:
        """Replaces a field's text key by key, as people do. The driver's own way to clear it tells the page nothing."""
        field.send_keys(Keys.CONTROL + "a" + Keys.NULL + Keys.DELETE + text)

    def press(self, keys: str) -> None:
        self._driver.find_element(By.TAG_NAME, "body").send_keys(keys)

    def problems(self) -> list[str]:
        """Returns errors of scripts and violations of the page's policy since the last call."""
        return [each["message"] for each in self._driver.get_log("browser") if each["level"] == "SEVERE"]

    def picture(self, path: Path) -> None:
        self._driver.save_screenshot(str(path))

    def _wait(self) -> WebDriverWait[Chrome]:
        return WebDriverWait(self._driver, SECONDS, 0.05)


@contextmanager
def browser() -> Iterator[Browser]:
    options = ChromeOptions()
    options.binary_location = shutil.which("chromium") or ""
    options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
    for flag in (*_FLAGS, *(["--no-sandbox"] if os.getuid() == 0 else [])):
        options.add_argument(flag)
    with TemporaryDirectory(prefix="console-browser-", ignore_cleanup_errors=True) as profile:
        options.add_argument(f"--user-data-dir={profile}")
        driver = Chrome(options, Service(shutil.which("chromedriver")))
        try:
            yield Browser(driver)
        finally:
            driver.quit()
