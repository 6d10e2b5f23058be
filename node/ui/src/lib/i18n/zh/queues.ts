import type en from '../en/queues';

const texts: typeof en = {
  title: '队列',
  lead: '工作队列将每条匹配的消息保存为任务，直到某个消费者确认为止。',
  add: '新建队列',
  none: '还没有工作队列',
  noneHelp: '管理员可以在本页创建，也可以使用命令行：',

  jobs: '任务',
  waiting: '等待中',
  inFlight: '处理中',
  retrying: '等待重试',
  totals: (enqueued, acknowledged, failed, dead) =>
    `创建以来：入队 ${enqueued} 个，确认 ${acknowledged} 个，转为死信 ${dead} 个；尝试失败 ${failed} 次。`,

  filtersHint: '每行一个，例如 jobs/#',
  maxAttempts: '最大尝试次数',
  prefetch: '预取数量',
  prefetchHint: '每个消费者同时处理的任务数',
  ackTimeout: '确认超时',
  backoff: '退避时间',
  backoffHint: '首次重试前的等待时间。此后每次翻倍，最多增至 5 分钟。',
  maxJobs: '任务数上限',
  maxBytesHint: '包含死信。队列已满时会拒绝发布。',

  purge: '清空任务',
  purgeText: (jobs) => `将永久删除全部未完成的任务（当前 ${jobs} 个）。死信会保留。`,
  removeText: (jobs, dead) => `将永久删除此队列及其 ${jobs} 个任务和 ${dead} 条死信，并断开其消费者的连接。`,

  workers: '消费者',
  overdue: '已超时',
  noWorkers: '没有消费者',
  noWorkersHelp: '以 QoS 1 订阅以下过滤器，即可接收任务：',

  deadLetters: '死信',
  deadCount: (count) => `死信：${count}`,
  noDead: '没有死信',
  noDeadHelp: '任务在最后一次尝试失败或过期后，会显示在这里。',
  reason: '原因',
  reasons: {
    rejected: '被拒绝',
    ack_timeout: '确认超时',
    disconnected: '消费者断开连接',
    too_large: '超过消费者的最大报文长度',
    expired: '已过期',
  },
  attempts: '尝试次数',
  jobId: '任务 ID',
  enqueuedAt: '入队时间',
  failedAt: '失败时间',
  redrive: '重新入队',
  redriveAll: '全部重新入队',
  redriveAllTitle: '将全部死信重新入队',
  redriveText: (count) => `每条死信（当前 ${count} 条）都会成为新任务，尝试次数重新计算，且不再过期。`,
  redriven: (count) => `已将 ${count} 条死信重新入队。`,
  purgeAll: '全部清除',
  purgeAllTitle: '清除全部死信',
  purgeDeadText: (count) => `将永久删除全部死信（当前 ${count} 条）。`,
  purgeOneTitle: (id) => `清除死信 ${id}`,
  purgeOneText: (topic) => `将永久删除这条发布到 ${topic} 的消息。`,
  purgedDead: (count) => `已清除 ${count} 条死信。`,
};
export default texts;
