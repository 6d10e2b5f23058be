// What MQTT allows in topics. A broker disconnects a client that sends anything else, and would again after each retry.

const STRING_BYTES_MAX = 65_535
/** Leaves room for the other levels of a stream's filter. */
export const LEVEL_BYTES_MAX = 1_024

/**
 * Lone surrogates would be replaced in transit, so the topic would not match its subscription.
 * @param {unknown} value
 * @returns {value is string}
 */
export function isText(value, bytesMax = STRING_BYTES_MAX) {
  if (typeof value !== 'string' || !/^[^\p{Cc}\p{Cs}\p{Noncharacter_Code_Point}]+$/u.test(value)) return false
  return new TextEncoder().encode(value).length <= bytesMax
}

/** @param {unknown} value */
export const isLevel = (value) => isText(value, LEVEL_BYTES_MAX) && !/[/+#]/.test(value)

/** @param {unknown} value */
export const isTopic = (value) => isText(value) && !/[+#]/.test(value)

/** @param {unknown} value */
export const isFilter = (value) => isText(value) && /^((\+|[^/+#]*)\/)*([+#]|[^/+#]*)$/.test(value)
