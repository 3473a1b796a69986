// Templates for Preact, without a build step.

import { h } from "./vendor/preact.mjs";
import htm from "./vendor/htm.mjs";

export { createContext, Fragment, render } from "./vendor/preact.mjs";
export { useContext, useErrorBoundary, useLayoutEffect } from "./vendor/hooks.mjs";
export { useEffect, useMemo, useReducer, useRef, useState } from "./vendor/hooks.mjs";

export const html = htm.bind(h);
