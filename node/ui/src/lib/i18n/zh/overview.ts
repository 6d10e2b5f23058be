import type en from '../en/overview';

/** The cause and the remedy, by the reason for which messages were dropped. */
const drops: Record<string, [cause: string, help: string] | undefined> = {
  queue_full: [
    '队列或磁盘配额已满',
    '请消费或清空相关会话的队列，或调高 limits.max_backlog_bytes 或 limits.max_session_queued_messages',
  ],
  denied: ['被 ACL 拒绝', '请修正客户端的主题或 ACL；MQTT 3.x 发布者不会收到错误'],
  too_large: ['超过订阅者的最大报文长度', '请调高相关客户端的最大报文长度'],
  no_member: ['共享订阅没有可用的成员', '请让共享订阅的成员使用持久会话'],
  overloaded: [
    '集群过载，无法缓冲 QoS 0 消息',
    '请通过 rookery_publishes_refused_total 和 rookery_forwards_refused_total 查找瓶颈',
  ],
};

/** The cause and the remedy, by the reason for which TLS handshakes failed. */
const handshakes: Record<string, [cause: string, help: string] | undefined> = {
  expired: ['客户端证书已过期', '请为这些客户端续期证书'],
  not_yet_valid: ['客户端证书尚未生效', '请检查节点和 CA 的时钟'],
  revoked: ['客户端证书已被吊销', '请停用这些客户端，或为其签发新证书'],
  untrusted: ['客户端证书不受信任或无效', '请检查 ca_file 是否包含其 CA'],
  no_certificate: ['客户端未提供证书', '请为这些客户端配置证书'],
  crl: ['吊销列表缺失、过期或无效', '请在 crl_file 中添加其 CA 的最新吊销列表'],
  client_alert: ['客户端中止了握手', '请检查客户端是否信任监听器的证书和主机名'],
  protocol: ['TLS 协议错误', '请检查客户端是否在此端口上使用 TLS 1.2 或 1.3'],
};

const expires = (leftS: number | null) =>
  leftS && leftS > 0 ? `将在 ${Math.ceil(leftS / 86_400)} 天内过期` : '已过期';
/** The node's diagnostic, without the summary before it. */
const quoted = (text: string) => `\`${text.replace(/^.*?: |`/g, '')}\``;

const texts: typeof en = {
  title: '总览',
  status: (up, all, leader) =>
    (up === all ? `全部 ${all} 个节点在线。` : `${all} 个节点中有 ${up} 个在线。`) +
    (leader ? `主节点是 ${leader}。` : '当前没有主节点。'),
  alarms: '告警',
  alarmWords: {
    node_down: ({ node }) => [`${node} 已离线`, '请重新启动该节点；如果它无法恢复，请将其移除'],
    no_quorum: () => [
      '集群已失去多数派：客户端无法连接、订阅，也无法以 QoS 1 和 2 发布',
      '请启动节点，直到半数以上的投票节点在线，并检查它们能否互相访问集群端口',
    ],
    quorum_at_risk: ({ value }) => [
      `仅剩 ${value} 个投票节点在线：再有一个故障，集群将失去多数派`,
      '请重新启动其余节点，或添加节点',
    ],
    disk_full: ({ node }) => [`${node} 的磁盘已满`, '请清理磁盘，或扩大 node.data_dir 所在的卷'],
    disk_low: ({ node, value }) => [
      `${node} 的磁盘仅剩 ${Math.floor((value ?? 0) / 2 ** 20)} MiB`,
      '请清理磁盘，或扩大 node.data_dir 所在的卷',
    ],
    disk_slow: ({ node, value }) => [
      `${node} 的磁盘写入 p99 延迟为 ${Math.round((value ?? 0) * 1000)} 毫秒`,
      '请为 node.data_dir 使用更快的磁盘或独立的磁盘',
    ],
    overloaded: ({ node }) => [
      `${node} 过载，不再接受新的客户端`,
      '原因见其日志；请添加节点，或调低 limits.accept_rate',
    ],
    memory_high: ({ node, value }) => [
      `${node} 的内存用量已达上限的 ${Math.round(value ?? 0)}%`,
      '请添加节点或内存；参见 limits.max_memory_bytes',
    ],
    connections_high: ({ node, value }) => [
      `${node} 的连接数已达上限的 ${Math.round(value ?? 0)}%`,
      '请添加节点，或调高 limits.max_connections 和打开文件数的限制',
    ],
    no_lease: ({ node }) => [
      `${node} 与多数派失联，无法确认请求`,
      '请检查它到其他节点集群端口的网络，以及它的负载',
    ],
    node_stalled: ({ node, value }) => [
      `${node} 已停滞 ${Math.round(value ?? 0)} 秒`,
      '请检查 node.data_dir 所在的卷，以及该节点的 CPU 负载',
    ],
    clock_skew: ({ node, value }) => [
      `${node} 的时钟比其他节点${(value ?? 0) > 0 ? '快' : '慢'} ${Math.abs(value ?? 0).toFixed(1)} 秒`,
      '请检查其时间同步，例如使用 `timedatectl` 或 `chronyc tracking`',
    ],
    downtime_unknown: ({ node }) => [
      `${node} 开机后的日期不可信，暂不为客户端提供服务`,
      '如果日期有误，请更正；如果日期正确，请按该节点日志中的提示操作',
    ],
    timestamps_ahead: ({ value }) => [
      `时钟被回拨，流的时间戳比当前时间超前 ${Math.round(value ?? 0)} 秒`,
      '在时间追上或所有流清空之前，请按偏移量而不是按时间回放',
    ],
    node_lags: ({ node, value }) => [
      `${node} 还有 ${value} 条 Raft 日志尚未应用`,
      '它可能刚刚启动、正在追赶，也可能过慢：请检查其 CPU 和磁盘',
    ],
    peer_unreachable: ({ node, subject }) => [
      `${node} 无法访问 ${subject}`,
      '请检查两者之间的网络和防火墙：集群端口须双向可达',
    ],
    certificate_expired: ({ node, subject }) => [
      `${node} 上 ${subject} 的证书已过期`,
      '请替换证书文件：节点会自动加载新证书，现有连接不受影响',
    ],
    certificate_expires: ({ node, subject, value }) => [
      `${node} 上 ${subject} 的证书${expires(value)}`,
      '请替换证书文件：节点会自动加载新证书，现有连接不受影响',
    ],
    certificate_refused: ({ node, subject, text }) => [
      `${node} 无法加载 ${subject} 更新后的 TLS 文件`,
      `原文件仅在节点重启前有效，请修正新文件：${quoted(text)}`,
    ],
    ca_expires: ({ node, subject, value }) => [
      `${node} 上 ${subject} 的客户端 CA ${expires(value)}`,
      '请在文件中添加新 CA，重新签发客户端证书，然后移除旧 CA',
    ],
    crl_expires: ({ node, subject, value }) => [
      `${node} 上 ${subject} 的吊销列表${expires(value)}`,
      '请替换该文件：节点会自动加载，现有连接不受影响',
    ],
    crl_expired: ({ node, subject }) => [
      `${node} 上 ${subject} 的吊销列表已过期`,
      '替换该文件之前，此 CA 的所有客户端都会被拒绝',
    ],
    client_certificates_expire: ({ value }) => [
      `${value} 张客户端证书即将过期或已过期`,
      '请续期证书并让设备重新连接；已停用设备的证书请吊销',
    ],
    handshakes_failing: ({ node, subject, value }) => {
      const [cause, help] = handshakes[subject ?? ''] ?? [subject, '请查看节点日志'];
      return [`${node} 最近 5 分钟内有 ${value} 次 TLS 握手失败：${cause}`, help];
    },
    api_key_expires: ({ subject, value }) => [
      `API 密钥 ${subject} ${expires(value)}`,
      '请为其使用者创建新密钥，然后删除此密钥',
    ],
    tenant_at_quota: ({ subject }) => [
      `租户 ${subject} 已达到配额上限`,
      '请检查其用量；如果负载符合预期，请调高配额',
    ],
    site_silent: ({ value }) => [
      `${value} 个站点已失联`,
      '请检查站点及其上行链路；已停用的站点可用 `rookery bridge forget` 移除',
    ],
    site_conflict: ({ value }) => [
      `${value} 个名称被多个在线站点同时使用`,
      '请停止重复的站点，或换一个名称重新添加其桥接',
    ],
    config_refused: ({ node }) => [
      `${node} 最近一次重新加载的配置有误`,
      '请修正配置中的错误，否则节点无法重启',
    ],
    flow_waits: ({ subject, value }) => [
      `数据流 ${subject} 的消息已等待 ${Math.floor((value ?? 0) / 60)} 分钟`,
      '它可能已暂停，或目标过慢、不可达',
    ],
    flow_loses: ({ node, value }) => [
      `${node} 上的数据流因缓冲区已满，每秒丢弃 ${value} 条消息`,
      '请修复其目标；如果磁盘有空间，也可调高 flows.buffer_bytes',
    ],
    flow_dead_letters: ({ subject, value }) => [
      `数据流 ${subject} 有 ${value} 条死信`,
      '请查看原因，然后将其重新入队或清除',
    ],
    queue_dead_letters: ({ subject, value }) => [
      `工作队列 ${subject} 有 ${value} 条死信`,
      '请查看原因，然后将其重新入队或清除',
    ],
    queue_full: ({ subject, value }) => [
      `工作队列 ${subject} 已达到其上限的 ${Math.round(value ?? 0)}%`,
      subject?.split('/').at(-1)?.startsWith('flow:')
        ? '队列已满时会拒绝发布：请修复数据流的目标，或调高 flows.buffer_bytes'
        : '队列已满时会拒绝发布：请增加消费者、清除死信，或调高其上限',
    ],
    queue_stalled: ({ subject, value }) => [
      `工作队列 ${subject} 最早的任务已等待 ${Math.floor((value ?? 0) / 60)} 分钟`,
      '其消费者可能已离线、持续失败或处理过慢',
    ],
    messages_withheld: ({ value }) => [
      `ACL 暂扣了 ${value} 条消息`,
      '如果规则有误，请在 24 小时内更正；否则请取消该客户端的订阅并清空其队列',
    ],
    messages_dropped: ({ node, value }) => [
      `因客户端处理过慢，${node} 每秒丢弃 ${value} 条消息`,
      '请提高这些客户端的速度，或用共享订阅分担',
    ],
    messages_discarded: ({ node, subject, value, help }) => {
      const [cause, remedy] = drops[subject ?? ''] ?? [subject, help];
      return [`${node} 最近丢弃了 ${value} 条消息：${cause}`, remedy];
    },
    backlog_budget: ({ node, value }) => [
      `积压消息已占用 ${node} 磁盘配额的 ${Math.round(value ?? 0)}%`,
      '请消费或清空最大的积压，或调高 limits.max_backlog_bytes',
    ],
    backlog_damaged: ({ node, subject, value }) => [
      `${node} 上有 ${value} 条已存储的消息损坏或丢失${subject ? `：${subject}` : ''}`,
      '节点会从其他节点修复：请确保其他节点在线，并检查磁盘；若所有节点都没有副本，请运行 `rookery cluster discard-unreadable`',
    ],
    archive_failing: ({ text }) => [
      '归档失败，最近的变更无法恢复',
      `客户端不受影响，请检查存储桶和归档配置：${quoted(text)}`,
    ],
    failover_not_ready: ({ text }) => [
      '备用集群目前无法接管',
      `请在两个区域运行 \`rookery archive readiness\`：${quoted(text)}`,
    ],
    failover_degraded: ({ text }) => ['部分备用节点无法接管', `多数节点仍可接管：${quoted(text)}`],
    archive_gap: () => ['归档存在缺口', '归档会自动修复：总览页列出了仍可恢复的时段'],
    store_failing: ({ node }) => [
      `${node} 的消息存储发生 I/O 错误`,
      '错误见节点的日志：请检查磁盘空间、文件权限和磁盘；修复后节点会自动恢复，无需重启',
    ],
    logins_refused: ({ node, value }) => [
      `${node} 每秒有 ${value} 次认证失败`,
      '请修正这些客户端的凭据，或将其封禁',
    ],
    reconnects: ({ node, value }) => [
      `${node} 的客户端反复重连，每秒 ${value} 次`,
      '请查看连接断开的原因；使用相同客户端 ID 的客户端会互踢下线',
    ],
    auth_service: ({ node, value }) => [
      `${node} 的 auth.http 请求有 ${Math.round(value ?? 0)}% 失败`,
      '相关客户端会被拒绝；错误见节点的日志',
    ],
    auth_database: ({ node, value }) => [
      `${node} 对 auth.database 的查询有 ${Math.round(value ?? 0)}% 失败`,
      '相关客户端会被拒绝；错误见节点的日志',
    ],
    token_keys: ({ node }) => [
      `${node} 无法加载 JWT 验签密钥（auth.jwt）`,
      '原因见其日志；由新密钥签发的令牌会被拒绝',
    ],
    forwards_refused: ({ node, value }) => [
      `${node} 每秒有 ${value} 条消息无法转发到其他节点`,
      '请检查节点之间的网络，以及较慢节点的负载',
    ],
  },
  // `alarmWords` has the advice for every code.
  advice: {},
  links: {
    clients: '查看相关客户端',
    deniedPublishes: '查看被拒绝的发布',
    deniedDeliveries: '查看被拒绝的投递',
    backlogs: '查看最大的积压',
    logins: '查看失败的登录',
    queue: '查看队列',
    deadLetters: '查看死信',
    flow: '查看数据流',
    flows: '查看数据流',
    sites: '查看站点',
    tenant: '查看租户',
    expiries: '查看有效期',
    configuration: '查看配置',
    nodes: '查看节点',
  },
  causedBy: (causes) => `起因：${causes.join('；')}`,
  alarmNodes: (nodes) => `节点：${nodes.join('、')}`,
  manual: '处理方法（英文）',
  severity: { critical: '严重', warning: '警告' },

  figures: {
    title: '关键指标',
    online: '在线客户端',
    sessions: (count) => `${count} 个会话`,
    budget: '磁盘配额',
    used: (used, budget, node) => `${node}：${used} / ${budget}`,
    backup: '上次备份',
    ago: (time) => `${time}前`,
    archived: '持续归档',
    noBackup: '没有备份记录',
    expiry: '最近到期',
    noExpiry: '没有会过期的证书或密钥',
    nothing: '无',
  },

  archive: {
    title: '归档',
    state: '状态',
    states: { starting: '正在启动', archiving: '正在归档', failing: '归档失败', retired: '已退役' },
    restorable: '可恢复时段',
    lag: '延迟',
    verified: '上次校验',
    size: '大小',
  },

  connect: '连接客户端',
  connectFirst: '暂无客户端连接。可使用以下任一地址接入：',
  connectText: '可使用以下任一地址接入。任意节点均可收发所有主题的消息。',
  listener: '监听器',
  transports: { mqtts: '加密 MQTT（TLS）', wss: '加密 WebSocket', mqtt: 'MQTT', ws: 'WebSocket' },
  noListeners: '没有节点上报监听器地址。',
  local: (listener) =>
    `该监听器仅接受本机连接。如需远程接入，请先添加用户，再在每个节点上设置 \`listeners.${listener}.bind\`。`,
  proxied: '该监听器要求使用 PROXY 协议，请通过负载均衡器连接。',
  tryIt: '如需测试，先在一个终端中订阅：',
  thenPublish: '再在另一个终端中发布：',
  caFile: '`ca.pem` 为 CA 证书；自签名时即服务器证书本身。使用公共 CA 时请省略 `--ca-file`。',
  clientCert: '该监听器要求提供客户端证书。',
  credentials: '如已启用认证，请设置 `ROOKERY_USERNAME` 和 `ROOKERY_PASSWORD`，并使用 ACL 允许的主题。',

  range: '时间范围',
  ranges: { live: '实时', '1h': '1 小时', '6h': '6 小时', '24h': '24 小时' },
  liveStep: '最近 5 分钟，每秒更新。速率为 10 秒移动平均值。',
  step: (step) => `每个点为 ${step}内的平均值。`,
  noHistory: '该时间范围内暂无数据。',
  historyFailed: '历史数据加载失败，正在重试…',
  unanswered: (nodes) => `无法获取 ${nodes.join('、')} 的历史数据。`,
  incomplete: '虚线表示部分采样缺失，数值仅为下限。',
  scope: '节点筛选',
  all: '全部节点',
  messages: '每秒消息数',
  received: '接收',
  sent: '发送',
  clients: '客户端',
  connected: '已连接',
  latency: '发布延迟（QoS 1 和 2）',
  slow: '未确认和已丢弃的消息',
  waiting: '未确认',
  which: '慢消费者',

  kept: '集群汇总',
  sessions: '会话',
  retained: '保留消息',
  queued: '离线消息',

  nodes: '节点',
  node: '节点',
  down: '离线',
  leader: '主节点',
  draining: '排空中',
  receivedShort: '接收/秒',
  sentShort: '发送/秒',
  waitingShort: '未确认',
  droppedShort: '丢弃/秒',
  latencyShort: 'p99 延迟',
  cpu: 'CPU',
  memory: '内存',
  disk: '可用磁盘',
};
export default texts;
